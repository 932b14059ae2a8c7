"""A durable flow under the debugger."""

import asyncio

from holon_actors import flow, flows
from holon_actors.testing import JobStuck
from holon_actors.viz import Debugger


@flow
async def charge(cents: int) -> int:
    return 100 // cents


@flow(durable=True)
async def order(timeout: str | None) -> list:
    paid = await charge(5)
    await flows.sleep("30d")
    try:
        packer = await flows.wait_for_event("packed", timeout=timeout)
    except flows.FlowTimeout:
        packer = "nobody"
    return [paid, await flows.step(str.upper, packer)]


async def test_a_step_pauses_once_and_runs_on_an_edited_input():
    async with Debugger(order) as debugger:
        debugger.set_breakpoint("charge")
        state = await debugger.run("3d")
        assert (state.stack, state.value) == (("order", "charge"), 5)
        debugger.edit(50)

        assert (await debugger.step()).value == "nobody"
        await debugger.resume()

    assert debugger.result == [2, "NOBODY"]
    assert len(debugger.history) == 3


async def test_an_event_is_kept_until_the_job_waits_for_it():
    async with Debugger(order) as debugger:
        await debugger.run("3d", stop_first=True)
        await debugger.send_event("packed", "ada")
        await debugger.resume()

    assert debugger.result == [20, "ADA"]


async def test_a_wait_without_a_timeout_pauses_and_fails_unless_its_event_is_sent():
    async with Debugger(order) as debugger:
        assert "'packed'" in (await debugger.run(None)).value
        assert isinstance((await debugger.resume()).error, JobStuck)

        await debugger.run(None)
        await debugger.send_event("packed", "bob")
        await debugger.resume()

    assert debugger.result == [20, "BOB"]


async def test_a_stop_at_a_step_of_a_composition_does_not_run_the_step():
    calls = []

    def note(value):
        calls.append(value)

    async with Debugger(flow(charge | note, name="both", durable=True)) as debugger:
        debugger.set_breakpoint("both[1]/note")
        assert (await debugger.run(5)).value == 20

    assert calls == []


async def test_a_step_that_hangs_still_times_out():
    @flow(timeout=0.01)
    async def hang() -> None:
        await asyncio.Event().wait()

    @flow(durable=True)
    async def job() -> None:
        await hang()

    async with Debugger(job) as debugger:
        assert isinstance((await debugger.run()).error, flows.FlowTimeout)
