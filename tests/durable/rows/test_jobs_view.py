"""The view `holon_jobs` in PostgreSQL."""

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.jobs import STATUSES
from holon_actors.storage.postgres_script import CREATE_VIEW

pytestmark = pytest.mark.services("postgres")


@flow(durable=True)
async def order(outcome: str) -> None:
    if outcome == "failed":
        raise ValueError(outcome)
    if outcome == "waiting":
        await flows.sleep("1d")


async def test_the_view_agrees_with_the_list_of_jobs(postgres, postgres_url):
    assert all(f"('{status}')" in CREATE_VIEW for status in STATUSES)
    names = ["a", "é'\\%", "a\x01b", "힣" * 11, "n" * 95, "n" * 96, "😀" * 200]
    async with DurableEngine(postgres_url, flows=[order]) as engine:
        await engine.submit(order, "waiting")
        ended = [await engine.submit(order, each, key="k") for each in ("done", "failed")]
        await asyncio.gather(*ended, return_exceptions=True)
        for name, job_id in zip(names, reversed(names), strict=True):
            job = await engine.submit(name, id=job_id, tags=["t"])
        await job.cancel()
    jobs = await DurableEngine(postgres_url).jobs()
    postgres.sql(CREATE_VIEW, postgres_url)
    rows = postgres.sql("SELECT id, flow, status, created_at FROM holon_jobs", postgres_url)
    assert sorted(row[:3] for row in rows) == sorted((j.id, j.flow, j.status) for j in jobs)
    times = {row[0]: row[3].timestamp() for row in rows}
    assert times == pytest.approx({job.id: job.accepted_at for job in jobs}, abs=1e-5)


async def test_the_view_escapes_what_is_no_text_and_cannot_be_changed(postgres, postgres_url):
    for job_id in ("a\x00b", "c\ud800"):
        await DurableEngine(postgres_url).submit("order", id=job_id)
    postgres.sql(CREATE_VIEW, postgres_url)
    found = postgres.sql("SELECT id FROM holon_jobs WHERE flow = 'order' ORDER BY 1", postgres_url)
    assert found == [(r"a\000b",), (r"c\355\240\200",)]
    with pytest.raises(Exception, match="cannot delete from view"):
        postgres.sql("DELETE FROM holon_jobs", postgres_url)
