"""Isolation "process": what flows can do to their worker process, and how the engine reacts."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import psutil
import pytest

from holon_actors.flows import flow, load_flow, needs, resource
from holon_actors.interprocess.processes import framed
from holon_actors.runtime import (
    Engine,
    ErrorRecovery,
    ExecutionTimeout,
    FlowExited,
    RemoteFlowError,
    UnpicklableFlow,
    UnpicklableInput,
    UnpicklableResult,
    WorkerCrashed,
)
from holon_actors.serving import Catalog, FlowServer
from tests.runtime import sample_flows
from tests.runtime.patience import HOUR_S, LoopClock
from tests.runtime.sample_flows import Custom, Point, add, echo, where
from tests.runtime.sample_stages import journaled, pids_in
from tests.support.soak import runs

pytestmark = pytest.mark.system

Until = Callable[[Callable[[], object]], Awaitable[None]]
ReadNote = Callable[[], Awaitable[str]]


def engine(**settings: Any) -> Engine:
    return Engine(isolation="process", **{"max_concurrency": 1, "kill_grace": 0.05, **settings})


async def test_a_worker_process_is_used_again() -> None:
    async with engine() as one:
        pids = {(await one.execute(where))[0] for _ in range(5)}
        assert pids == set(one.stats().worker_pids)
        assert len(pids) == 1


async def test_values_and_errors_of_own_classes_come_back_as_themselves() -> None:
    async with engine() as one:
        point = await one.execute(sample_flows.swap, Point(1, 2))
        assert type(point) is Point
        assert (point.x, point.y) == (2, 1)
        with pytest.raises(Custom) as caught:
            await one.execute(sample_flows.raise_custom, 42)
    assert caught.value.code == 42
    notes = "".join(caught.value.__notes__)
    assert "in worker process" in notes
    assert "raise Custom(code)" in notes


async def test_a_lambda_runs_in_a_worker_with_the_values_of_its_closure() -> None:
    factor = 3
    async with engine() as one:
        assert await one.execute(flow(lambda x: x * factor), 5) == 15


async def test_an_error_that_pickle_alone_cannot_rebuild_keeps_its_type_and_attributes() -> None:
    async with engine() as one:
        with pytest.raises(sample_flows.Unloadable, match="7 nobody home") as caught:
            await one.execute(sample_flows.raise_unloadable, 7)
        assert caught.value.code == 7


async def test_an_error_that_cannot_be_rebuilt_is_described() -> None:
    async with engine() as one:
        with pytest.raises(RemoteFlowError, match="Unsendable: locked") as caught:
            await one.execute(sample_flows.raise_unsendable)
        assert caught.value.type_name.endswith("Unsendable")
        assert "raise Unsendable" in caught.value.traceback
        pid = one.stats().worker_pids
        assert await one.execute(add, (1, 2)) == 3
        assert one.stats().worker_pids == pid


async def test_an_unpicklable_result_is_an_error_that_names_its_type_and_spares_the_worker() -> (
    None
):
    async with engine() as one:
        with pytest.raises(UnpicklableResult, match=r"result of flow 'make_lock' \(_thread.lock\)"):
            await one.execute(sample_flows.make_lock)
        pid = one.stats().worker_pids
        assert await one.execute(add, (1, 2)) == 3
        assert one.stats().worker_pids == pid


async def test_an_unpicklable_input_or_flow_is_an_error_before_anything_is_sent() -> None:
    lock = threading.Lock()
    async with engine() as one:
        with pytest.raises(UnpicklableInput, match="lock"):
            await one.execute(echo, lock)
        with pytest.raises(UnpicklableFlow, match="lock"):
            await one.execute(flow(lambda x: lock, name="guarded"))
        assert await one.execute(add, (1, 2)) == 3


@pytest.mark.matrix
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSEGV, signal.SIGTERM])
async def test_a_worker_killed_by_a_signal_is_a_crash_that_names_it(number: signal.Signals) -> None:
    async with engine() as one:
        with pytest.raises(WorkerCrashed, match=number.name) as caught:
            await one.execute(sample_flows.die_by, int(number))
        assert caught.value.signal == number.name
        assert caught.value.flow == "die_by"
        assert await one.execute(add, (1, 2)) == 3
        assert one.stats().worker_crashes == 1


@pytest.mark.parametrize("has_resource", [False, True])
async def test_the_worker_of_a_server_obeys_only_the_sigterm_of_its_engine(
    has_resource: bool, note: str, read_note: ReadNote, tmp_path: Path, until: Until
) -> None:
    journal = str(tmp_path / "journal")
    async with engine(kill_grace=HOUR_S) as one:
        FlowServer(Catalog(), one, clock=float, rng=random.Random(0))
        if has_resource:
            model = journaled(journal)
            await one.execute(flow(lambda _, *, model=needs(model): model))  # noqa: B008
        assert await one.execute(sample_flows.terminate_self_and_child) == -signal.SIGTERM
        sleeping = one.submit(sample_flows.sleep_forever, note)
        pid = int(await read_note())
        sleeping.cancel()
        await until(lambda: not one.stats().worker_pids)
    assert pids_in(journal, "close") == ([pid] if has_resource else [])


async def test_a_worker_that_exits_is_a_crash_with_its_status() -> None:
    async with engine() as one:
        with pytest.raises(WorkerCrashed, match="exit status 5") as caught:
            await one.execute(sample_flows.exit_at_once, 5)
        assert (caught.value.exit_code, caught.value.signal) == (5, None)
        assert await one.execute(add, (1, 2)) == 3


async def test_sys_exit_is_an_error_of_the_flow_and_no_crash() -> None:
    async with engine() as one:
        with pytest.raises(FlowExited) as caught:
            await one.execute(sample_flows.leave_politely, 3)
        assert caught.value.code == 3
        assert one.stats().worker_crashes == 0


async def test_a_crash_is_retried_by_policy(note: str) -> None:
    async with engine(error_recovery=ErrorRecovery(delay=0.0)) as one:
        execution = one.submit(sample_flows.crash_until, (note, 2))
        assert await execution == 2
        assert execution.attempts == 2


async def test_a_flow_that_kills_every_worker_is_not_retried_for_long() -> None:
    recovery = ErrorRecovery(max_retries=10, delay=0.0, max_crashes=2)
    async with engine(error_recovery=recovery) as one:
        with pytest.raises(WorkerCrashed):
            await one.execute(sample_flows.die_by, int(signal.SIGKILL))
        assert one.stats().worker_crashes == 2


async def test_cancelling_kills_the_worker(note: str, read_note: ReadNote) -> None:
    async with engine() as one:
        execution = one.submit(sample_flows.sleep_forever, note)
        pid = int(await read_note())
        execution.cancel()
        assert execution.status == "cancelled"
        assert await one.execute(add, (1, 2)) == 3  # max_concurrency is 1: the slot came free
        assert not psutil.pid_exists(pid)


async def test_a_worker_that_ignores_term_is_killed(note: str, read_note: ReadNote) -> None:
    async with engine() as one:
        execution = one.submit(sample_flows.ignore_term, note)
        pid = int(await read_note())
        execution.cancel()
        assert await one.execute(add, (1, 2)) == 3
        assert not psutil.pid_exists(pid)


async def test_the_slot_stays_occupied_until_the_process_has_ended(
    note: str, read_note: ReadNote
) -> None:
    async with engine(kill_grace=3600) as one:
        execution = one.submit(sample_flows.ignore_term, note)
        pid = int(await read_note())
        execution.cancel()
        await asyncio.sleep(0)
        assert one.stats().abandoned == 1
        psutil.Process(pid).kill()
        assert await one.execute(add, (1, 2)) == 3
        assert one.stats().abandoned == 0


async def test_processes_that_a_flow_has_started_are_killed_with_it(
    note: str, read_note: ReadNote, until: Until
) -> None:
    async with engine() as one:
        execution = one.submit(sample_flows.start_child_and_sleep, note)
        child = psutil.Process(int(await read_note()))
        execution.cancel()
        await until(lambda: not child.is_running() or child.status() == psutil.STATUS_ZOMBIE)


async def test_the_death_of_a_worker_is_noticed_while_a_fork_keeps_the_link_open(
    note: str, read_note: ReadNote, until: Until
) -> None:
    async with engine() as one:
        with pytest.raises(WorkerCrashed, match="exit status 7"):
            await one.execute(sample_flows.fork_and_die, note)
        left = int(await read_note())
        await until(lambda: not psutil.pid_exists(left) or _is_zombie(left))


async def test_a_worker_that_closes_its_link_is_a_crash() -> None:
    async with engine() as one:
        with pytest.raises(WorkerCrashed, match="SIGKILL"):
            await one.execute(sample_flows.close_everything)
        assert await one.execute(add, (1, 2)) == 3


@pytest.mark.matrix
@pytest.mark.parametrize(
    "garbage",
    [b"to standard error?\n", b"!\n", b"\x01\0\0\0" + b"\xff" * 64, framed([b"no pickle"])[0]],
)
async def test_a_worker_whose_link_carries_garbage_is_ended_and_replaced(garbage: Any) -> None:
    async with engine() as one:
        with pytest.raises(WorkerCrashed, match="SIGKILL"):
            await one.execute(sample_flows.garble, bytes(garbage))
        assert await one.execute(add, (1, 2)) == 3
        assert one.stats().worker_crashes == 1


async def test_a_timeout_kills_the_worker(note: str, read_note: ReadNote) -> None:
    clock = LoopClock()
    async with engine() as one:
        execution = one.submit(sample_flows.sleep_forever, note, timeout=HOUR_S)
        pid = int(await read_note())
        clock.skip(HOUR_S)
        with pytest.raises(ExecutionTimeout):
            await execution
        assert await one.execute(add, (1, 2)) == 3
        assert not psutil.pid_exists(pid)


async def test_the_remaining_time_travels() -> None:
    async with engine() as one:
        left = await one.execute(sample_flows.time_left, timeout=HOUR_S)
        assert left is not None
        assert 0 < left <= HOUR_S
        assert await one.execute(sample_flows.time_left) is None


async def test_the_output_of_a_worker_is_the_engines(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)  # it must not depend on that
    async with engine() as one:
        await one.execute(sample_flows.say, "hello from afar")
        assert capfd.readouterr().out == "hello from afar\n"


async def test_large_values_travel_both_ways() -> None:
    data = bytes(range(256)) * 50_000
    async with engine() as one:
        assert await one.execute(echo, data) == data


async def test_many_flows_share_a_worker() -> None:
    async with engine() as one:
        flows = [flow(lambda x, n=n: x + n, name=f"plus{n}") for n in range(300)]
        results = [await one.execute(each, {"x": 1}) for each in flows]
        again = [await one.execute(each, {"x": 1}) for each in flows[:3]]
    assert results == list(range(1, 301))
    assert again == [1, 2, 3]


async def test_a_flow_whose_module_is_missing_there_is_an_error_that_says_so() -> None:
    import sys
    import types

    module = types.ModuleType("only_here")
    exec("def double(x):\n    return 2 * x\n", module.__dict__)
    sys.modules["only_here"] = module
    try:
        async with engine() as one:
            with pytest.raises(UnpicklableFlow, match="only_here"):
                await one.execute(flow(module.double), 1)
            assert await one.execute(add, (1, 2)) == 3
    finally:
        del sys.modules["only_here"]


def _is_zombie(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


async def test_a_worker_that_died_while_idle_is_replaced_without_a_crash() -> None:
    async with engine() as one:
        await one.execute(add, (1, 2))
        (pid,) = one.stats().worker_pids
        process = psutil.Process(pid)
        process.kill()
        while process.status() != psutil.STATUS_ZOMBIE:  # the loop has had no chance to notice
            pass
        assert await one.execute(add, (3, 4)) == 7
        assert one.stats().worker_crashes == 0


async def test_a_flow_from_a_file_runs_in_a_worker(tmp_path: Path) -> None:
    (tmp_path / "helper.py").write_text("def double(x):\n    return 2 * x\n")
    file = tmp_path / "mine.py"
    file.write_text(
        "from holon_actors import flow\nfrom helper import double\n"
        "class Box:\n    def __init__(self, x):\n        self.x = x\n"
        "@flow\ndef twice(x: int) -> int:\n    return double(x)\n"
        "@flow\ndef boxed(x: int) -> Box:\n    return Box(x)\n"
    )
    async with engine() as one:
        assert await one.execute(load_flow(f"{file}:twice"), 4) == 8
        assert (await one.execute(load_flow(f"{file}:boxed"), 4)).x == 4


async def test_flows_of_two_files_keep_their_own_neighbours_in_a_worker(tmp_path: Path) -> None:
    box = "class Box:\n    pass\nclass Lid:\n    pass\n"
    imports = "import importlib\nfrom holon_actors import flow\nfrom . import box\nimport kind\n"
    flows = (
        "assert importlib.import_module('kind') is kind\n"
        "@flow\ndef swapped(given: object) -> object:\n"
        "    from kind import NAME\n    assert type(given) is box.Box\n"
        "    result = box.Lid()\n    result.side = NAME\n    return result\n"
    )
    async with engine() as one:
        for side in ("left", "right"):
            folder = tmp_path / side / "crates"
            folder.mkdir(parents=True)
            (folder / "main.py").write_text(imports + flows)
            (folder / "box.py").write_text(box)
            (folder / "kind.py").write_text(f"NAME = {side!r}\n")
            swapped = load_flow(str(folder / "main.py"))
            crates = import_module(swapped.__module__).box
            result = await one.execute(swapped, crates.Box())
            assert type(result) is crates.Lid
            assert result.side == side


@pytest.mark.full
@pytest.mark.timeout(runs(300, quick=120))  # each round may start a worker
async def test_a_timeout_at_the_moment_of_the_reply_does_not_end_the_next_flow() -> None:
    async with engine() as one:
        for _ in range(runs(30, quick=8)):
            first = one.submit(add, (1, 2))
            # The answer has been read, and the executor has not been told yet.
            while not first.done() and not _answered(first):  # noqa: ASYNC110  # in each iteration
                await asyncio.sleep(0)
            first.cancel()
            assert await one.execute(add, (3, 4)) == 7
        assert one.stats().worker_crashes == 0


def _answered(execution: Any) -> bool:
    if not isinstance(execution.stop, partial):
        return False
    _, worker, *_ = execution.stop.args
    return worker._reply is None


async def test_processes_that_a_flow_left_running_end_with_the_worker(
    until: Any,
) -> None:
    async with engine(kill_grace=30) as one:
        child = psutil.Process(await one.execute(sample_flows.start_child))
    await until(lambda: not child.is_running() or child.status() == psutil.STATUS_ZOMBIE)


async def test_a_process_that_is_still_starting_is_reaped_before_its_engine_has_ended() -> None:
    before = set(psutil.Process().children())
    async with Engine() as engine:
        execution = engine.submit(flow(abs), -1, isolation="process")
        while not (started := set(psutil.Process().children()) - before):  # noqa: ASYNC110
            await asyncio.sleep(0)
        execution.cancel()
        await engine.shutdown(0.0)
        assert not any(process.is_running() for process in started)  # a zombie would count


async def test_an_input_that_the_worker_cannot_load_is_an_error_of_the_input() -> None:
    class Broken:
        def __reduce__(self) -> Any:
            return int, ("no number",)

    async with engine() as one:
        with pytest.raises(UnpicklableInput, match=r"input.*Broken.*no number"):
            await one.execute(echo, Broken())
        assert await one.execute(echo, 1) == 1


async def test_an_arrow_table_without_columns_keeps_its_rows() -> None:
    arrow = pytest.importorskip("pyarrow")
    async with engine() as one:
        for make in (arrow.table, arrow.record_batch):
            sent = make({"a": [1, 2, 3]}, metadata={"k": "v"}).select([])
            back = await one.execute(echo, sent)
            assert (type(back), back.shape) == (type(sent), (3, 0))
            assert back.schema.metadata == {b"k": b"v"}


async def test_a_death_while_resources_close_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    @resource
    def fatal() -> Any:
        yield 1
        os._exit(5)

    @flow
    def use(*, value: int = needs(fatal)) -> int:
        return value

    async with engine() as one:
        assert await one.execute(use) == 1
    assert "died before its resources were closed" in caplog.text
