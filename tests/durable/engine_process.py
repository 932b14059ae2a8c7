"""An engine in a process of its own: `python -m tests.durable.engine_process STORE LEASE`.

Each step appends a line to the file named by EFFECTS: its job, name, input and result. No two runs
have the same result.
"""

import asyncio
import ctypes
import os
import signal
import sys
import time
from pathlib import Path
from uuid import uuid4

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.serving.errors import OutcomeUnknown
from tests.support.waiting import until

STEP_S = 0.03  # so that faults hit steps in flight; no result depends on it


def effect(job: str, step: str, given: str) -> str:
    result = uuid4().hex[:12]
    file = os.open(os.environ["EFFECTS"], os.O_WRONLY | os.O_APPEND)
    os.write(file, f"{job} {step} {given} {result}\n".encode())
    os.close(file)
    return result


def count(job: str) -> int:
    return Path(os.environ["EFFECTS"]).read_text().split().count(job)


@flow
async def on_loop(job: str, step: str, given: str) -> str:
    result = effect(job, step, given)
    await asyncio.sleep(STEP_S)
    return result


@flow(idempotent=False)
async def once(job: str, step: str, given: str) -> str:
    result = effect(job, step, given)
    await asyncio.sleep(STEP_S)
    return result


def _blocking(job: str, step: str, given: str) -> str:
    result = effect(job, step, given)
    time.sleep(STEP_S)
    return result


in_thread = flow(_blocking, name="in_thread", isolation="thread", global_concurrency=8)
in_process = flow(_blocking, name="in_process", isolation="process")


@flow(durable=True)
async def chain(job: str, has_process: bool) -> list[str]:
    """Each step gets the result of the one before. Returns the results, and then two events."""
    results = [await on_loop(job, "0", "-")]
    results.append(await flows.step(in_thread, job, "1", results[-1]))
    await flows.sleep(STEP_S)
    try:
        results.append(await once(job, "2", results[-1]))
    except OutcomeUnknown:
        results.append("unknown")
    events = [await flows.wait_for_event("next", str) for _ in range(2)]
    results.append(await flows.step(in_process if has_process else on_loop, job, "3", results[-1]))
    results.append(await on_loop(job, "4", results[-1]))
    return results + events


@flow
async def until_file(path: str) -> str:
    effect("bystander", "0", "-")
    await until(Path(path).exists, 600)
    return "found"


@flow
async def kills_its_process() -> None:
    """The first two times, it waits until three bystanders are in flight."""
    kills = count("poison")
    await until(lambda: kills >= 2 or count("bystander") >= 3 * (kills + 1))
    effect("poison", "0", "-")
    os.kill(os.getpid(), signal.SIGKILL)


@flow
async def bystander() -> str:
    effect("bystander", "0", "-")
    await until(lambda: count("poison") >= 2)
    return "done"


@flow
def computes(job: str) -> None:
    effect(job, "0", "-")
    end = time.thread_time() + 0.4
    while time.thread_time() < end:
        sum(range(1_000))


@flow
def holds_the_gil(job: str) -> None:
    effect(job, "0", "-")
    ctypes.PyDLL(None).sleep(60)


async def main(store: str, lease_s: str) -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    registered = [chain, until_file, kills_its_process, bystander, computes, holds_the_gil]
    engine = DurableEngine(store, registered, lease=float(lease_s))
    await engine.start()
    os.write(1, b"started\n")
    await stop.wait()
    await engine.shutdown(1.0)


if __name__ == "__main__":
    from tests.durable import engine_process  # so that worker processes can import the steps

    asyncio.run(engine_process.main(*sys.argv[1:]))
