"""What an engine logs of a job that fails, or that was meant for another module's flow."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from traceback import extract_tb

import pytest

from holon_actors import ConfigError, Rejected, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.storage.memory_store import MemoryStore


def look_up(name: str) -> int:
    if not name:
        raise Rejected("no name")
    return {}[name]


@flow
def stock(name: str) -> int:
    return look_up(name)


@flow(durable=True)
async def passes_it_on(name: str) -> int:
    with suppress(KeyError):
        await flows.step(stock, "handled")
    return await flows.step(stock, name)


@flow(durable=True)
async def raises_itself(name: str) -> int:
    return look_up(name)


async def records_of(job, name, caplog):
    caplog.set_level(logging.INFO, "holon_actors")
    async with DurableEngine(":memory:", {"job": job}) as engine:
        with pytest.raises((KeyError, Rejected)):
            await engine.execute("job", name, id="a")
    return [each for each in caplog.records if each.exc_info or "has failed" in each.message]


@pytest.mark.parametrize("job", [stock, flows.retry(stock, 2), passes_it_on, raises_itself])
async def test_a_failed_job_is_one_error_with_the_frames_that_raised(job, caplog):
    (record,) = await records_of(job, "nails", caplog)
    _, error, trace = record.exc_info
    frames = extract_tb(trace)
    assert (record.levelname, error.args) == ("ERROR", ("nails",))
    assert (frames[0].filename, frames[-1].name) == (__file__, "look_up")


@pytest.mark.system
async def test_the_traceback_of_a_worker_process_is_text(caplog):
    (record,) = await records_of(stock.with_meta(isolation="process"), "nails", caplog)
    assert record.exc_info[0] is KeyError
    assert "in look_up" in caplog.text


async def test_a_rejected_job_is_no_error(caplog):
    (record,) = await records_of(stock, "", caplog)
    assert (record.levelname, record.exc_info) == ("INFO", None)


def purge_of(module):
    def purge() -> None:
        pass

    purge.__module__ = module
    return flow(purge)


@pytest.mark.parametrize(
    ("module", "warnings"), [("mail.tasks", 1), ("src.shop.tasks", 0), ("__main__", 0)]
)
async def test_a_job_of_another_modules_flow_is_warned_of_once(module, warnings, caplog):
    store = MemoryStore(time.time)
    async with DurableEngine(store, [purge_of("shop.tasks")]):
        for _ in range(2):
            await DurableEngine(store).execute(purge_of(module))
    assert caplog.text.count(f"module {module!r}, but runs that of 'shop.tasks'") == warnings


def test_two_flows_with_one_name_are_rejected_with_their_modules():
    with pytest.raises(ConfigError, match=r"'purge' is .*shop\.tasks.*mail\.tasks.*name="):
        DurableEngine(":memory:", [purge_of("shop.tasks"), purge_of("mail.tasks")])
