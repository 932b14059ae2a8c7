"""What passes between the processes of actors, and how those processes end."""

from __future__ import annotations

import asyncio
import logging
import multiprocessing
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from holon_actors.compat.thespian import (
    Actor,
    ActorExitRequest,
    ActorSystem,
    ChildActorExited,
    PoisonMessage,
    _process_setup,
)
from holon_actors.compat.thespian.troupe import troupe

pytestmark = pytest.mark.system

PLUGIN = """
from holon_actors.compat.thespian import ActorTypeDispatcher, requireCapability

class Token:
    def __repr__(self):
        return "a token"

class Reader(ActorTypeDispatcher):
    def receiveMsg_Token(self, token, sender):
        self.send(sender, token)

@requireCapability("gpu")
class Painter(Reader):
    pass
"""


class Puppet(Actor):
    """Calls the functions that it gets, and reports the `repr` of other messages."""

    def receiveMessage(self, msg: Any, sender: Any) -> None:
        if callable(msg):
            self.client = sender
            result = msg(self)
            if result is not None:
                self.send(sender, result)
        elif hasattr(self, "client"):
            self.send(self.client, repr(msg))


@troupe()
class Puppets(Puppet):
    pass


class StatusError(Exception):
    """Can be pickled, but not unpickled."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status} {text}")
        self.status = status


def plugin() -> Any:
    return import_module("token_plugin")


def throw(error: BaseException) -> None:
    raise error


@pytest.fixture
def host(processes: ActorSystem, tmp_path: Path) -> Any:
    """An actor that can import the plugin, unlike the main process."""
    (tmp_path / "token_plugin.py").write_text(PLUGIN)
    actor = processes.createActor(Puppet)
    processes.tell(actor, lambda _: sys.path.append(str(tmp_path)))
    return actor


@pytest.mark.parametrize(
    ("action", "report"),
    [
        (lambda me: me.send(me.createActor(plugin().Reader), plugin().Token()), "a token"),
        (lambda me: me.send(me.createActor("token_plugin.Reader"), plugin().Token()), "a token"),
        (lambda me: me.send(me.createActor(plugin().Painter), 1), "ChildActorExited"),
        (lambda me: me.send(me.createActor("token_plugin.Missing"), 1), "ChildActorExited"),
        (lambda me: me.wakeupAfter(0, plugin().Token()), "payload=a token"),
        (lambda me: me.send(me.myAddress, StatusError(1, "")), "=<a pickled StatusError>"),
    ],
    ids=["class", "name", "capability", "missing", "wakeup", "unreadable"],
)
def test_the_main_process_need_not_read_what_actors_exchange(
    processes: ActorSystem, host: Any, action: Any, report: str
) -> None:
    assert report in processes.ask(host, action, 30)


def test_a_message_that_its_receiver_cannot_read_is_poison(
    processes: ActorSystem, host: Any
) -> None:
    stranger = processes.createActor(Puppet)
    report = processes.ask(host, lambda me: me.send(stranger, plugin().Token()), 30)
    assert report == "PoisonMessage(poisonMessage=a token)"
    assert "token_plugin" in processes.ask(host, lambda _: plugin().Token(), 30).details
    assert processes.ask(host, lambda _: "alive", 30) == "alive"


def test_a_dead_letter_is_read_only_by_its_handler(processes: ActorSystem, host: Any) -> None:
    other = processes.createActor(Puppet)
    processes.tell(other, ActorExitRequest())
    processes.tell(host, lambda me: me.handleDeadLetters())
    report = processes.ask(host, lambda me: me.send(other, plugin().Token()), 30)
    assert report.endswith("deadMessage=a token)")


@pytest.mark.parametrize("kind", [Puppet, Puppets])
def test_an_error_with_its_own_constructor_arrives(processes: ActorSystem, kind: type) -> None:
    actor = processes.createActor(kind)
    poison = processes.ask(actor, lambda _: throw(StatusError(404, "gone")), 30)
    assert (type(poison), type(poison.error), poison.error.status) == (
        PoisonMessage,
        StatusError,
        404,
    )
    assert processes.ask(actor, lambda _: "alive", 30) == "alive"


def test_a_failure_beyond_the_handler_ends_the_actor(either: ActorSystem) -> None:
    child = either.ask(either.createActor(Puppet), lambda me: me.createActor(Puppet), 30)
    report = either.ask(child, lambda _: throw(asyncio.CancelledError()), 30)
    assert {report, either.listen(30)} == {repr(ActorExitRequest()), repr(ChildActorExited(child))}


def test_an_actor_exits_if_its_process_is_stopped(processes: ActorSystem) -> None:
    child = processes.ask(processes.createActor(Puppet), lambda me: me.createActor(Puppet), 30)
    worker = processes.holon.lookup(f"{child.path}/process")
    assert worker is not None
    worker.stop()
    assert processes.listen(30) == repr(ChildActorExited(child))


def test_a_grandchild_has_the_changes_of_its_creators_and_of_the_program(
    processes: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def change(_: Any) -> None:
        os.environ["ADDED"] = os.environ.pop("REMOVED")
        os.chdir(tmp_path)

    def look(_: Any) -> Any:
        variables = [os.environ.get(name) for name in ("ADDED", "REMOVED", "LATE")]
        return variables, Path.cwd(), sys.argv, bytes(multiprocessing.current_process().authkey)

    monkeypatch.setenv("REMOVED", "early")
    actor = processes.createActor(Puppet)
    processes.tell(actor, change)
    monkeypatch.setenv("LATE", "late")
    for _ in range(2):
        actor = processes.ask(actor, lambda me: me.createActor(Puppet), 30)
    key = multiprocessing.current_process().authkey
    assert processes.ask(actor, look, 30) == (["early", None, "late"], tmp_path, sys.argv, key)


def test_sigterm_is_a_request_to_exit(processes: ActorSystem) -> None:
    child = processes.ask(processes.createActor(Puppet), lambda me: me.createActor(Puppet), 30)
    os.kill(processes.ask(child, lambda _: os.getpid(), 30), signal.SIGTERM)
    assert processes.listen(30) == repr(ActorExitRequest())
    assert processes.listen(30) == repr(ChildActorExited(child))


def test_sigterm_ends_a_handler_that_never_returns(processes: ActorSystem) -> None:
    def hang(_: Any) -> None:
        _process_setup._TERMINATE_S = 0.0
        signal.raise_signal(signal.SIGTERM)
        threading.Event().wait()

    child = processes.ask(processes.createActor(Puppet), lambda me: me.createActor(Puppet), 30)
    assert processes.ask(child, hang, 30) == repr(ChildActorExited(child))


def test_a_process_waits_for_its_threads(processes: ActorSystem, tmp_path: Path) -> None:
    def start(me: Any) -> None:
        me.pool = ThreadPoolExecutor()
        idle_thread = me.pool.submit(threading.current_thread).result()

        def write() -> None:
            idle_thread.join()  # It ends only when the process is about to.
            (tmp_path / "written").touch()

        threading.Thread(target=write).start()

    processes.tell(processes.createActor(Puppet), start)
    processes.shutdown()
    assert (tmp_path / "written").exists()


def test_an_endless_thread_is_cut_off_with_a_warning(
    processes: ActorSystem, caplog: pytest.LogCaptureFixture
) -> None:
    def start(_: Any) -> None:
        _process_setup._THREADS_S = 0.0
        threading.Thread(target=threading.Event().wait, name="poller").start()

    actor = processes.createActor(Puppet)
    processes.tell(actor, start)
    processes.shutdown()
    (record,) = [record for record in caplog.records if "'poller'" in record.getMessage()]
    assert (record.levelno, vars(record)["actorAddress"]) == (logging.WARNING, str(actor))


@pytest.mark.parametrize("is_child", [False, True])
def test_the_program_may_change_a_message_that_it_has_told(processes, is_child) -> None:
    actor = processes.createActor(Puppet)
    if is_child:
        actor = processes.ask(actor, lambda parent: parent.createActor(Puppet), 60)
    processes.tell(actor, lambda _: None)
    rows = []
    for number in range(5):
        rows.append(number)
        processes.tell(actor, rows)
        rows.clear()
    assert [processes.listen(60) for _ in range(5)] == [f"[{number}]" for number in range(5)]


def test_a_pipe_in_a_message_works_in_both_directions(processes) -> None:
    actor = processes.createActor(Puppet)
    reader, writer = multiprocessing.Pipe(duplex=False)
    with reader, writer:
        with processes.ask(actor, lambda _: writer.send("there") or writer, 60) as returned:
            returned.send("back")
        writer.send("here")
        assert [reader.recv() for _ in range(3)] == ["there", "back", "here"]
    assert processes.ask(actor, lambda _: writer.closed, 60) is True
