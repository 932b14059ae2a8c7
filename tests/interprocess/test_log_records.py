"""What flows and actors log in processes of their own reaches the handlers of the program."""

from __future__ import annotations

import logging
import os
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, Engine, ProcessDied, WorkerCrashed, flow
from holon_actors.interprocess.log_records import LevelWatch, LogReceiver
from tests.support.waiting import until

LOG = logging.getLogger("holon-test.app")
LIBRARY = logging.getLogger("holon-test.library")
LIBRARY.addHandler(logging.NullHandler())

Run = Callable[..., Awaitable[Any]]


class Odd:
    """An object that cannot be pickled."""

    def __init__(self) -> None:
        self.lock = threading.Lock()

    def __str__(self) -> str:
        return "odd"


def log_everything() -> int:
    LOG.info("order %d of %s", 7, "ada", extra={"request": "r1", "odd": Odd(), "tags": ["a"]})
    LOG.debug("not wanted")
    try:
        raise ValueError("no money")
    except ValueError:
        LOG.exception("failed with %s", [1, 2])
    LIBRARY.warning("x" * 1_000_000)
    LOG.warning({"not": "text"})
    return os.getpid()


def log_at_all_levels() -> list[bool]:
    for level in (logging.DEBUG, logging.INFO, logging.WARNING):
        LOG.log(level, "at %d", level)
    return [LOG.isEnabledFor(level) for level in (logging.DEBUG, logging.INFO, logging.WARNING)]


def log_and_die() -> None:
    LOG.warning("last words")
    os.kill(os.getpid(), signal.SIGKILL)


def log_in_threads_and_forks() -> None:
    threads = [threading.Thread(target=LOG.warning, args=("thread",)) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    child = os.fork()
    if child == 0:
        LOG.warning("fork")
        os._exit(0)
    os.waitpid(child, 0)


def set_up_and_log(file: str) -> None:
    logging.basicConfig(filename=file, level=logging.DEBUG, format="%(message)s")
    LOG.debug("its own")


def log_with_module_functions() -> None:
    logging.warning("by function")  # noqa: LOG015  # as many programs do
    LOG.warning("by logger")


def add_handler_and_log(file: str) -> None:
    handler = logging.FileHandler(file)
    LOG.addHandler(handler)
    LOG.warning("both")
    LOG.removeHandler(handler)


@flow
def call(function: Any, *args: Any) -> Any:
    return function(*args)


class Calling(Actor):
    """Calls functions."""

    def receive(self, message: Any, sender: Any) -> Any:
        name, args = message
        return globals()[name](*args)


@pytest.fixture(params=["flow", "actor"])
async def run(request: pytest.FixtureRequest) -> AsyncIterator[Run]:
    """Calls a function in a worker process, or in the process of an actor."""
    async with (
        Engine(isolation="process", max_concurrency=1) as engine,
        ActorSystem("logs") as logs,
    ):
        if request.param == "flow":
            yield lambda function, *args: engine.execute(call, (function, *args))
        else:
            ref = logs.spawn(Calling, dispatcher="process")
            yield lambda function, *args: ref.ask([function.__name__, list(args)], timeout=30)


def messages(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [r.getMessage() for r in caplog.records if r.name.startswith("holon-test")]


@pytest.mark.system
async def test_records_arrive_whole_in_order_and_before_the_result(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    pid = await run(log_everything)
    first, failed, long, odd = (r for r in caplog.records if r.name.startswith("holon-test"))
    assert (first.name, first.levelname, first.process) == ("holon-test.app", "INFO", pid)
    assert (first.msg, first.args) == ("order %d of %s", (7, "ada"))
    assert (first.funcName, first.request, first.odd, first.tags) == (
        "log_everything",
        "r1",
        "odd",
        ["a"],
    )
    assert logging.Formatter("%(message)s").format(failed).startswith("failed with [1, 2]\nTraceb")
    assert "ValueError: no money" in (failed.exc_text or "")
    assert len(long.getMessage()) == 1_000_000
    assert odd.getMessage() == "{'not': 'text'}"
    assert os.getpid() != pid


@pytest.mark.system
async def test_the_levels_are_those_that_the_program_has_now(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    assert await run(log_at_all_levels) == [False, False, True]
    caplog.set_level(logging.INFO)
    assert await run(log_at_all_levels) == [False, True, True]
    caplog.set_level(logging.DEBUG, LOG.name)
    assert await run(log_at_all_levels) == [True, True, True]
    logging.disable(logging.INFO)
    try:
        assert await run(log_at_all_levels) == [False, False, True]
    finally:
        logging.disable(logging.NOTSET)
    LOG.setLevel(logging.ERROR)
    assert await run(log_at_all_levels) == [False, False, False]
    LOG.setLevel(logging.NOTSET)
    assert await run(log_at_all_levels) == [False, True, True]
    assert messages(caplog) == [f"at {n}" for n in (30, 20, 30, 10, 20, 30, 30, 20, 30)]


@pytest.mark.system
async def test_the_last_words_of_a_process_arrive(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises((WorkerCrashed, ProcessDied)):
        await run(log_and_die)
    assert messages(caplog) == ["last words"]


@pytest.mark.system
async def test_threads_and_forks_of_a_process_can_log(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    await run(log_in_threads_and_forks)
    assert messages(caplog) == ["thread"] * 5 + ["fork"]


@pytest.mark.system
async def test_what_the_program_sets_up_in_a_process_stays_and_nothing_is_written_twice(
    run: Run, caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    both, own = tmp_path / "both", tmp_path / "own"
    main = logging.FileHandler(both)
    LOG.addHandler(main)
    try:
        await run(add_handler_and_log, str(both))
    finally:
        LOG.removeHandler(main)
        main.close()
    assert both.read_text() == "both\n"  # by the process
    assert messages(caplog) == ["both"]  # the root logger has no handler there
    await run(set_up_and_log, str(own))
    assert own.read_text() == "its own\n"
    assert messages(caplog) == ["both"]


@pytest.mark.system
async def test_the_functions_of_logging_add_no_handler(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    await run(log_with_module_functions)
    assert [r.getMessage() for r in caplog.records if r.name == "root"] == ["by function"]
    assert messages(caplog) == ["by logger"]


async def test_garbage_and_failing_handlers_harm_nobody(caplog: pytest.LogCaptureFixture) -> None:
    import asyncio

    loop = asyncio.get_running_loop()
    receiver = LogReceiver(loop)
    for data in (b"x", b"\xff" * 40, b"\0" * 12 + b"\1\0\0\0no pickle"):
        receiver.other_end.send(data)
    receiver.receive()
    receiver.close()
    receiver.close()
    assert caplog.records == []


def test_a_watch_reports_changes_only() -> None:
    watch = LevelWatch()
    assert watch.changed() is not None
    assert watch.changed() is None
    LOG.setLevel(logging.ERROR)
    levels = watch.changed()
    assert levels is not None
    assert levels.loggers[LOG.name] == (logging.ERROR, False)
    LOG.setLevel(logging.ERROR)
    assert watch.changed() is None
    LOG.setLevel(logging.NOTSET)
    watch.close()


@pytest.mark.system
async def test_a_record_is_awaited_by_nobody(caplog: pytest.LogCaptureFixture) -> None:
    """Records that are sent between two messages arrive by themselves."""
    async with ActorSystem("logs", ask_timeout=30.0) as system:
        system.spawn(Calling, dispatcher="process").tell(["log_at_all_levels", []])
        await until(lambda: messages(caplog) == ["at 30"])
