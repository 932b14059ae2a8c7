"""What tasks print and log, in threads and in worker processes."""

# ruff: noqa: T201

from __future__ import annotations

import asyncio
import contextvars
import io
import logging
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

import pytest

from holon_actors import Engine, WorkerCrashed, flow
from holon_actors.distributed.worker.task_log import LogCapture, TaskLog


@contextmanager
def installed() -> Iterator[LogCapture]:
    """No fixture: pytest sets the streams again between the phases of a test."""
    capture = LogCapture()
    capture.install()
    try:
        yield capture
    finally:
        capture.uninstall()


def taken(log: TaskLog, *, live: bool = False) -> list[tuple[str, str]]:
    return [(line.logger, line.text) for line in log.take(live=live) or ()]


def test_prints_reach_the_log_and_the_output_of_the_worker(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with installed() as capture:
        log = TaskLog(capture)
        print("before")
        with log.active():
            print("a", 1)
            sys.stderr.writelines(["b\nc", "\r\n"])
        print("after")
    assert taken(log) == [("stdout", "a 1"), ("stderr", "b"), ("stderr", "c")]
    assert capsys.readouterr() == ("before\na 1\nafter\n", "b\nc\r\n")
    assert log.take() is None


def test_a_line_without_its_newline_waits_for_a_flush_or_the_end_of_the_task() -> None:
    with installed() as capture, (log := TaskLog(capture)).active():
        print("connecting", end="")
        assert taken(log, live=True) == []
        print("...", end="", flush=True)
        assert taken(log, live=True) == [("stdout", "connecting...")]
        print()
        print("10%\r50%\r", "100%", sep="", end="")
        assert taken(log) == [("stdout", "100%")]


def test_the_threads_of_a_task_do_not_mix_their_lines() -> None:
    with installed() as capture, (log := TaskLog(capture)).active():
        print("first ", end="")
        other = threading.Thread(target=contextvars.copy_context().run, args=(print, "other"))
        other.start()
        other.join()
        print("half")
    assert taken(log) == [("stdout", "other"), ("stdout", "first half")]


def test_a_change_is_reported_once_until_the_lines_are_taken() -> None:
    changes: list[None] = []
    with installed() as capture, (log := TaskLog(capture, lambda: changes.append(None))).active():
        print("one\ntwo")
        assert len(changes) == 1
        log.take()
        logging.getLogger("app").warning("three")
        assert len(changes) == 2


def test_the_last_lines_are_kept_and_the_dropped_ones_counted() -> None:
    with installed() as capture, (log := TaskLog(capture)).active():
        print(*range(1_700), sep="\n")
    first, *rest = taken(log)
    assert first[1].endswith("too quickly: 1,200")
    assert [text for _, text in rest] == [str(number) for number in range(1_200, 1_700)]


def test_any_line_can_be_sent_and_a_long_one_keeps_its_end() -> None:
    with redirect_stdout(io.StringIO()), installed() as capture, (log := TaskLog(capture)).active():
        print(os.fsdecode(b"caf\xe9"))
        print("start", "x" * 100_000, "KeyError")
    (_, name), (_, long) = taken(log)
    assert name.encode() == rb"caf\udce9"
    assert (long[:5], long[-8:], len(long)) == ("start", "KeyError", 4_000)


def test_a_record_that_a_handler_writes_to_stderr_is_in_the_log_once() -> None:
    logger = logging.getLogger("app.with_handler")
    with installed() as capture, (log := TaskLog(capture)).active():
        handler = logging.StreamHandler()
        logger.addHandler(handler)
        logger.warning("once")
        logger.removeHandler(handler)
    assert taken(log) == [("app.with_handler", "once")]


def test_a_program_without_handlers_still_sees_its_warnings_once(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch, installed(), installed():
        patch.setattr(logging.root, "handlers", [])
        logging.getLogger("app").warning("seen")
    assert capsys.readouterr().err == "seen\n"


@pytest.mark.parametrize("order", [1, -1])
def test_two_workers_keep_their_lines_apart_and_leave_nothing_patched(order: int) -> None:
    before = sys.stdout, sys.stderr, logging.root.parent
    captures = [LogCapture(), LogCapture()]
    logs = {capture: TaskLog(capture) for capture in captures}
    for capture in captures:
        capture.install()
    for number, capture in enumerate(captures[::order]):
        with logs[capture].active():
            print(number)
            logging.getLogger("app").warning("%d", number)
        assert taken(logs[capture]) == [("stdout", str(number)), ("app", str(number))]
        capture.uninstall()
    assert [log.take() for log in logs.values()] == [None, None]
    assert (sys.stdout, sys.stderr, logging.root.parent) == before


@flow
def chatty(name: str) -> None:
    print("out", name)
    logging.getLogger("app").warning("log %s", name)
    print("rest", name, end="", file=sys.stderr)


@pytest.mark.parametrize("isolation", ["thread", pytest.param("process", marks=pytest.mark.system)])
async def test_concurrent_tasks_each_get_their_own_lines(isolation: str) -> None:
    with installed() as capture:
        logs = {name: TaskLog(capture) for name in "abcdef"}
        async with Engine(max_concurrency=2, isolation=isolation) as engine:
            running = []
            for name, log in logs.items():
                with log.active():
                    running.append(engine.submit(chatty, name))
                running.append(engine.submit(chatty, "of no job"))
            await asyncio.gather(*running)
    for name, log in logs.items():
        wanted = [("stdout", f"out {name}"), ("app", f"log {name}"), ("stderr", f"rest {name}")]
        assert taken(log) == wanted


@flow(isolation="process")
def crash_when_told(fifo: str) -> None:
    logging.basicConfig(level=logging.INFO)  # with a handler of its own
    logging.getLogger("app").info("waiting")
    subprocess.run(["cat", fifo], stdout=sys.stdout, check=True)  # needs `fileno`
    print("last words", end="")
    os._exit(9)


@pytest.mark.system
async def test_lines_of_a_process_arrive_while_it_runs_and_when_it_crashes(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "go")
    changed = asyncio.Event()
    with installed() as capture:
        log = TaskLog(capture, changed.set)
        async with Engine() as engine:
            with log.active():
                running = engine.submit(crash_when_told, str(fifo))
            await changed.wait()
            assert taken(log, live=True) == [("app", "waiting")]
            await asyncio.to_thread(fifo.write_text, "")
            with pytest.raises(WorkerCrashed):
                await running
            assert taken(log) == [("stdout", "last words")]
