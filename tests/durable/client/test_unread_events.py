"""An event that a job has not received leaves a trace."""

from __future__ import annotations

import asyncio
import logging

from holon_actors import flow, flows
from holon_actors.cli.output import durable_views
from tests.durable.kit import simulated


@simulated
async def test_an_event_that_comes_during_the_last_step_is_logged(world, monkeypatch):
    warnings = []
    logger = logging.getLogger("holon_actors.durable")
    monkeypatch.setattr(logger, "warning", lambda text, *args: warnings.append(text % args))
    job = flow(flows.wait_for_event("note", str) | world.step("last", seconds=5), name="job")
    await world.start(job)
    complete, incomplete = [await world.client.submit(job) for _ in range(2)]
    for each in (complete, incomplete):
        await world.client.send_event(each.id, "note", "first")
    await world.until_ran("last", 2)
    assert await world.client.send_event(incomplete.id, "note", "second")
    await asyncio.sleep(10)
    (warning,) = warnings
    assert f"job {incomplete.id!r} has finished without receiving event 'note'" in warning


@simulated
async def test_describe_shows_the_events_that_a_job_has_not_received(world):
    job = flow(flows.wait_for_event("note", str), name="job")
    submitted = await world.client.submit(job)
    for name, value in [("note", "first"), ("other", 1), ("note", "second")]:
        await world.client.send_event(submitted.id, name, value)
    await world.start(job)
    assert await submitted == "first"
    details = await world.client.describe(submitted.id)
    unread = [(each.name, each.value) for each in details.unread_events]
    assert unread == [("other", 1), ("note", "second")]
    text = durable_views.details_text(details, "first", 100, is_suspended=False)
    assert "unread event 'other' at " in text
