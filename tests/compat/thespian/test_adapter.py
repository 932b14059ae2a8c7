"""The life of Thespian actors: children, failures, exits, timers and dead letters."""

from __future__ import annotations

import os
import signal
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from holon_actors.compat.thespian import (
    Actor,
    ActorAddress,
    ActorExitRequest,
    ActorSystem,
    ChildActorExited,
    DeadEnvelope,
    PoisonMessage,
    WakeupMessage,
)

pytestmark = pytest.mark.system


class Order:
    """A message of the kind that programs have: a plain class."""

    def __init__(self, name: str, *values: Any) -> None:
        self.name = name
        self.values = values

    def __repr__(self) -> str:
        return f"Order({self.name})"


class Worker(Actor):
    """Does what its name says for each order, and reports what happens to it."""

    def __init__(self) -> None:
        self.boss: ActorAddress | None = None
        self.children: list[ActorAddress] = []
        self.handled = 0

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if isinstance(msg, Order):
            self.handled += 1
            getattr(self, msg.name)(sender, *msg.values)
        elif self.boss is not None:
            self.send(self.boss, self.seen(msg))

    def seen(self, msg: Any) -> Any:
        match msg:
            case ChildActorExited():
                return ("child exited", self.children.index(msg.childAddress))
            case ActorExitRequest():
                return ("exits", str(self.myAddress))
            case PoisonMessage():
                return ("poisoned", repr(msg.poisonMessage), msg.details)
            case WakeupMessage():
                return ("awake", msg.delayPeriod, msg.payload)
            case DeadEnvelope():
                return ("dead letter", msg.deadMessage, msg.deadAddress)
        return msg

    def report(self, sender: ActorAddress, boss: ActorAddress | None = None) -> None:
        self.boss = boss or sender

    def bear(self, sender: ActorAddress, kind: Any = None) -> None:
        self.children.append(self.createActor(kind or Worker))
        self.send(self.children[-1], Order("report", sender))
        self.send(sender, self.children[-1])

    def pass_on(self, sender: ActorAddress, message: Any) -> None:
        self.send(self.children[-1], message)

    def fail(self, sender: ActorAddress) -> None:
        raise ValueError(f"attempt {self.handled}")

    def fail_once(self, sender: ActorAddress) -> None:
        if self.handled % 2:
            raise ValueError("only now")
        self.send(sender, self.handled)

    def exit(self, sender: ActorAddress) -> None:
        self.send(self.myAddress, ActorExitRequest())
        self.send(self.myAddress, Order("fail"))

    def bear_named(self, sender: ActorAddress) -> None:
        self.send(sender, self.createActor(Worker, globalName="heir"))

    def pause(self, sender: ActorAddress, fifo: str) -> None:
        Path(fifo).read_bytes()  # until somebody writes

    def leave(self, sender: ActorAddress) -> None:
        sys.exit(1)

    def die(self, sender: ActorAddress) -> None:
        self.send(sender, "last words")
        os._exit(1)

    def nest(self, sender: ActorAddress) -> None:
        ActorSystem()

    def process(self, sender: ActorAddress) -> None:
        self.send(sender, os.getpid())

    def sleep(self, sender: ActorAddress, delay: Any) -> None:
        self.wakeupAfter(delay, "payload")

    def bury(self, sender: ActorAddress, wanted: bool) -> None:
        self.handleDeadLetters(wanted)


class Unborn(Worker):
    def __init__(self) -> None:
        raise OSError("no disk")


def boss_of(system: ActorSystem) -> ActorAddress:
    """A worker that reports to the test."""
    boss = system.createActor(Worker)
    system.tell(boss, Order("report"))
    return boss


def test_a_child_can_be_addressed_at_once_and_answers_the_program(either: ActorSystem) -> None:
    boss = boss_of(either)
    child = either.ask(boss, Order("bear"), 30)
    assert isinstance(child, ActorAddress)
    assert child != boss
    assert either.ask(child, "hello", 30) == "hello"


def test_a_parent_learns_of_the_end_of_its_child(either: ActorSystem) -> None:
    boss = boss_of(either)
    child = either.ask(boss, Order("bear"), 30)
    assert either.ask(child, Order("exit"), 30) == ("exits", str(child))
    assert either.listen(30) == ("child exited", 0)
    assert either.ask(boss, "once", 30) == "once"


def test_a_child_that_cannot_start_counts_as_one_that_has_exited(either: ActorSystem) -> None:
    boss = boss_of(either)
    address = either.ask(boss, Order("bear", Unborn), 30)
    assert isinstance(address, ActorAddress)
    assert either.listen(30) == ("child exited", 0)


def test_an_actor_that_raises_system_exit_has_exited(either: ActorSystem) -> None:
    boss = boss_of(either)
    child = either.ask(boss, Order("bear"), 30)
    assert either.ask(child, Order("leave"), 30) == ("child exited", 0)


def test_children_exit_with_their_parent(either: ActorSystem) -> None:
    boss = boss_of(either)
    child = either.ask(boss, Order("bear"), 30)
    exits = [either.ask(boss, ActorExitRequest(), 30), either.listen(30)]
    assert exits == [("exits", str(boss)), ("exits", str(child))]


def test_children_outlive_a_parent_that_exits_alone(simple: ActorSystem) -> None:
    grandparent = boss_of(simple)
    parent = simple.ask(grandparent, Order("bear"))
    child = simple.ask(parent, Order("bear"))
    assert simple.ask(parent, ActorExitRequest(recursive=False)) == ("exits", str(parent))
    assert simple.listen() == ("child exited", 0)
    assert simple.ask(parent, "hello") is None
    assert simple.ask(child, "hello") == "hello"


def test_a_message_that_fails_twice_comes_back(either: ActorSystem) -> None:
    boss = boss_of(either)
    poison = either.ask(boss, Order("fail"), 30)
    assert isinstance(poison, PoisonMessage)
    assert poison.poisonMessage.name == "fail"
    assert "ValueError: attempt 3" in (poison.details or "")
    assert either.ask(boss, "still the same instance", 30) == "still the same instance"


def test_a_message_that_fails_once_is_handled_after_all(simple: ActorSystem) -> None:
    worker = simple.createActor(Worker)
    assert simple.ask(worker, Order("fail_once")) == 2


def test_an_actor_gets_back_what_has_poisoned_another(either: ActorSystem) -> None:
    boss = boss_of(either)
    either.ask(boss, Order("bear"), 30)
    seen, message, details = either.ask(boss, Order("pass_on", Order("fail")), 30)
    assert (seen, message) == ("poisoned", "Order(fail)")
    assert "ValueError: attempt 3" in details


def test_a_wakeup_comes_with_its_period_and_payload(either: ActorSystem) -> None:
    boss = boss_of(either)
    period = timedelta(milliseconds=5)
    assert either.ask(boss, Order("sleep", period), 30) == ("awake", period, "payload")
    assert either.ask(boss, Order("sleep", 0.001), 30) == ("awake", 0.001, "payload")


def test_the_simple_base_does_not_wait_for_a_wakeup_that_comes_too_late(
    simple: ActorSystem,
) -> None:
    assert simple.ask(boss_of(simple), Order("sleep", 1_000), 900) is None


def test_dead_letters_go_to_the_last_actor_that_wants_them(either: ActorSystem) -> None:
    boss = boss_of(either)
    other = either.createActor(Worker)
    either.tell(other, ActorExitRequest())
    either.tell(boss, Order("bury", True))
    while (letter := either.ask(other, "too late", 1)) is None:
        pass  # the other one had not exited yet
    assert letter == ("dead letter", "too late", other)
    either.tell(boss, Order("bury", False))
    assert either.ask(boss, "done", 30) == "done"
    assert either.ask(other, "lost", 0.01) is None


def test_what_an_actor_sends_before_its_process_dies_arrives() -> None:
    system = ActorSystem("multiprocUDPBase", transientUnique=True)
    try:
        boss = boss_of(system)
        child = system.ask(boss, Order("bear"), 30)
        assert system.ask(child, Order("die"), 30) == "last words"
        assert system.listen(30) == ("child exited", 0)
        poison = system.ask(boss, Order("nest"), 30)
        assert "use self.createActor and self.send" in poison.details
    finally:
        system.shutdown()


def test_two_actors_that_create_one_name_at_once_mean_one_actor() -> None:
    system = ActorSystem("multiprocTCPBase", transientUnique=True)
    try:
        for parent in [system.createActor(Worker) for _ in range(2)]:
            system.tell(parent, Order("bear_named"))
        heirs = [system.listen(30) for _ in range(2)]
        assert len({system.ask(heir, Order("process"), 30) for heir in heirs}) == 1
    finally:
        system.shutdown()


def test_messages_that_a_killed_process_has_not_read_are_dead_letters(tmp_path: Path) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    system = ActorSystem("multiprocTCPBase", transientUnique=True)
    try:
        boss = boss_of(system)
        system.tell(boss, Order("bury", True))
        other = system.createActor(Worker)
        pid = system.ask(other, Order("process"), 30)
        system.tell(other, Order("pause", str(fifo)))
        system.tell(other, "unread")
        with fifo.open("wb"):  # returns when the other actor has opened it too
            os.kill(pid, signal.SIGKILL)
            assert system.listen(30) == ("dead letter", "unread", other)
    finally:
        system.shutdown()


def test_only_with_a_process_base_each_actor_has_a_process() -> None:
    for base, own in (("simpleSystemBase", False), ("multiprocQueueBase", True)):
        system = ActorSystem(base, transientUnique=True)
        try:
            boss = boss_of(system)
            child = system.ask(boss, Order("bear"), 30)
            pids = {system.ask(actor, Order("process"), 30) for actor in (boss, child)}
            assert pids.isdisjoint({os.getpid()}) is own
            assert len(pids) == (2 if own else 1)
            if own:
                os.kill(system.ask(child, Order("process"), 30), signal.SIGKILL)
                assert system.listen(30) == ("child exited", 0)
        finally:
            system.shutdown()
