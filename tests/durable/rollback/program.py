"""An application that both releases run, and a process that runs it on request.

The input of a job is a list of *parts*. To test another feature, add a durable function to `PARTS`,
with the result and the effects that it must have. Use only what the previous release has.
"""

# ruff: noqa: ASYNC230, ASYNC240, BLE001, T201  # files and pipes lead to the test

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
import sys
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity, JobUpdate
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED

STORE, EFFECTS = "jobs.db", "effects.jsonl"  # in the working directory
SLOW_S = 1.3  # the jobs behind a step of this length go back to the store


def effects_in(directory: Path) -> list[list[Any]]:
    """Return the shift, the name and the idempotency key of each run of a step."""
    return [json.loads(line) for line in (directory / EFFECTS).read_text().splitlines()]


def count(name: str) -> int:
    return Path(EFFECTS).read_text().count(json.dumps(name))


class Shift:
    """The time of one process on the store. It ends after some steps and turns."""

    number = 0
    work_left = 0
    crashes = False

    @classmethod
    def note_work(cls) -> None:
        cls.work_left -= 1
        if cls.work_left == 0 and cls.crashes:
            os.kill(os.getpid(), signal.SIGKILL)


# --- steps ---


class Declined(Exception):
    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


@dataclass
class Receipt:
    name: str


async def effect(name: str) -> Receipt:
    with Path(EFFECTS).open("a") as file:
        file.write(json.dumps([Shift.number, name, flows.idempotency_key()]) + "\n")
    Shift.note_work()
    await asyncio.sleep(SLOW_S if name == "slow" else 0.005)
    return Receipt(name)


work = flow(effect, name="work")
once = flow(effect, name="once", idempotent=False)
LIMITED = [
    flow(effect, name="local", max_concurrency=1),
    flow(effect, name="shared", global_concurrency=1),
    flow(effect, name="paced", global_rate="50/s"),
]


@flow
async def fail(name: str, times: int) -> None:
    await effect(name)
    if count(name) <= times:
        raise Declined(402)


@flow
async def with_default(days: int | None = 30) -> int | None:
    return days


# --- entities ---


@dataclass
class Entries:
    names: list[str] = field(default_factory=list)


class Ledger(Entity[Entries]):
    """Each verb but "delete" and "read" leads to one entry and one event with the name."""

    def receive(self, message: list[str] | JobUpdate, sender: object) -> list[str]:
        verb, name = ("add", message.id) if isinstance(message, JobUpdate) else message
        if verb != "read":
            Shift.note_work()
        if verb == "add":
            self.state.names.append(name)
            self.emit(name)
        elif verb == "remind":
            self.remind(name, ["add", name], after=0.1)
        elif verb == "send":
            self.send(Ledger.ref("main"), ["add", name])
        elif verb == "submit":
            self.submit(with_default, 1, id=name, notify=True)
        elif verb == "delete":
            self.delete()
        return self.state.names


# --- parts ---


class Part(NamedTuple):
    run: Callable[[str], Any]  # gets a prefix for the names of its effects
    result: Any
    effects: dict[str, int]  # how often each happens without a crash, in their order


PARTS: dict[str, Part] = {}


def part(result: Any, **effects: int):
    def add(function):
        PARTS[function.__name__] = Part(function, result, effects)
        return function

    return add


@part(True, a=1)
async def step(at):
    return await work(at + "a") == Receipt(at + "a")


@part(None, once=1)
async def at_most_once(at):
    await once(at + "once")


@part(None, a=1, b=1, c=1)
async def limits(at):
    for limited, name in zip(LIMITED, "abc", strict=True):
        await limited(at + name)


@part(None, a=3)
async def retry(at):
    await flows.retry(fail, 5, delay=0.02)(at + "a", 2)


@part(402, a=9, handled=1)
async def spent_retry(at):
    try:
        await flows.retry(fail, 8, delay=0.001, max_delay=0.001)(at + "a", 1_000)
    except Declined as error:
        await work(at + "handled")
        return error.code


@part(None, a=2)
async def resume(at):
    await fail(at + "a", 1)


@flow(durable=True)
async def wait_forever(at: str) -> None:
    try:
        await flows.wait_for_event("never")
    finally:
        await work(at + "cleanup")


@part("late", cleanup=1, handled=1)
async def timeout(at):
    try:
        await flows.timeout(wait_forever, 0.1)(at)
    except flows.FlowTimeout:
        await work(at + "handled")
        return "late"


@part(None, a=1)
async def sleep(at):
    await flows.sleep(0.1)
    await work(at + "a")


@part("sent", event=1)
async def event(at):
    await work(at + "event")
    return await flows.wait_for_event(at + "event", str)


@part([["sent", True], [None]], **{"0.event": 1, "1.a": 1, "x0.a": 2})
async def children(at):
    plans = [at, ["event", "step"]], [at + "x", ["resume"]]
    return [await flows.child(job)(*plan) for plan in plans]


@part(None, a=3)
async def fan_out(at):
    await asyncio.gather(*(LIMITED[0](at + "a") for _ in range(3)))


@part(True, a=1)
async def variant_child(at):
    return await flows.child(work_variant)(at + "a") == Receipt(at + "a")


@part(30)
async def no_input(at):
    return await with_default()


@part(True)
async def ask(at):
    return at in await Ledger.ref("main").ask(["add", at])


@part(None, cancel=1, undo=1)
async def cancel(at):
    """The job ends here."""
    try:
        await work(at + "cancel")
        await flows.wait_for_event("never")
    finally:
        await work(at + "undo")


async def run_parts(prefix: str, parts: list[str]) -> list[Any]:
    return [await PARTS[name].run(f"{prefix}{at}.") for at, name in enumerate(parts)]


@flow(durable=True)
async def nightly(days: int | None = 30) -> int | None:
    await flows.sleep(0.2)
    return await with_default(days)


job = flow(run_parts, name="job", durable=True)
ordered = flow(run_parts, name="ordered", durable=True, key_concurrency=1, key_rate="20/s")
FLOWS = {each.meta.name: each for each in (job, ordered, work, nightly, with_default, *LIMITED)}
# Engines know these variants only through their originals.
job_variant = job.with_meta(key_rate="50/s")
ordered_variant = ordered.with_meta(key_rate="40/s")
work_variant = work.with_meta(max_concurrency=2)
TARGETS = FLOWS | {"job_variant": job_variant, "ordered_variant": ordered_variant}


# --- the process ---


async def _call(engine, call: dict[str, Any]) -> None:
    if "message" in call:
        await engine.ref(Ledger, call["key"]).send(call["message"], id=call["id"])
    else:
        target = call["flow"] if call["by_name"] else TARGETS[call["flow"]]
        options = call["options"]
        if "at" in options:
            options["delay"] = datetime.fromtimestamp(options.pop("at"), UTC)
        await engine.submit(target, *call["input"], **options)


async def _operate(engine) -> bool:
    """Send the events, cancels and resumes that jobs wait for. Returns whether all have ended."""
    jobs = await engine.jobs()
    left = [each for each in jobs if each.status not in FINISHED or each.status == "failed"]
    names = [name for _, name, _ in effects_in(Path())]
    for each in (each for each in left if each.status in ("waiting", "failed", "paused")):
        details = await engine.describe(each.id)
        if details.info.status == "waiting":
            for name in (step.name for step in details.steps if step.status == "waiting"):
                if name.endswith("event"):
                    await engine.send_event(each.id, name, "sent", key="once")
            if any(name.startswith(f"{each.id}:") and name.endswith("cancel") for name in names):
                await engine.cancel_all(tag=each.id)
        elif details.info.status in ("failed", "paused") and "/" not in each.id:
            await _resume(engine, each.id, f"{details.reason} {details.info.error}")
    return not left


async def _resume(engine, job_id: str, why: str) -> None:
    if "Declined" in why:
        await engine.resume(job_id)
        return
    assert "OutcomeUnknown" in why, f"{job_id} has stopped: {why}"
    try:
        await engine.resume(job_id)
    except ConfigError:
        with Path("forced").open("a") as file:
            file.write(f"{job_id}\n")
        await engine.resume(job_id, force=True)


async def _report(engine, entries: int) -> dict[str, Any]:
    """Wait until all work is done, and return the outcomes of the jobs and the entities."""
    main = engine.ref(Ledger, "main")
    while not await _operate(engine) or len(await main.ask(["read", ""])) < entries:  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    found = {}
    for each in await engine.jobs():
        found[each.id] = each.status if each.status == "cancelled" else await engine.job(each.id)
    for key in ("main", "deleted"):
        ref = engine.ref(Ledger, key)
        await ref.send(["read", ""])  # the ask then follows all stored messages
        found[key] = [await ref.ask(["read", ""]), [each async for _, each in ref.history()]]
    return found


async def _run_shift(number, calls, work, end, entries=0) -> None:
    Shift.number, Shift.work_left, Shift.crashes = number, work, end == "crash"
    async with DurableEngine(STORE) as client:
        for call in calls:
            await _call(client, call)
    async with DurableEngine(STORE, [*FLOWS.values()], entities=[Ledger], lease=60) as engine:
        if end == "report":
            try:
                report = await asyncio.wait_for(_report(engine, entries), 30)
            except TimeoutError:
                left = [each for each in await engine.jobs() if each.status != "done"]
                raise AssertionError(f"the work does not end: {left}") from None
            Path("report.json").write_text(json.dumps(report, default=vars))
            return
        for _ in range(20):  # it may run out of work
            if Shift.work_left <= 0 or await _operate(engine):
                break
            await asyncio.sleep(0.01)
        if any(call.get("input") == ["slow"] for call in calls):
            await asyncio.sleep(SLOW_S - 0.1)
        await engine.shutdown(0 if end == "interrupt" else 30)


def main() -> None:
    """Run a shift for each line of stdin, and print its exit code. A fork saves the imports."""
    logging.disable(logging.CRITICAL)
    flows.coerce_input(job, ["", []])  # imports pydantic
    import_module("holon_actors.durable.host")
    for line in sys.stdin:
        if child := os.fork():
            print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
            continue
        try:
            shift = json.loads(line)
            os.chdir(shift.pop("directory"))
            asyncio.run(_run_shift(**shift))
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
