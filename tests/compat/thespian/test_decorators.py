"""Troupes, actors that end by themselves, and those that need several messages to begin."""

from __future__ import annotations

import os
from typing import Any

import pytest

from holon_actors.compat.thespian import (
    Actor,
    ActorAddress,
    ActorExitRequest,
    ActorSystem,
    ActorSystemMessage,
    ActorTypeDispatcher,
    PoisonMessage,
    WakeupMessage,
)
from holon_actors.compat.thespian.initmsgs import initializing_messages
from holon_actors.compat.thespian.transient import transient, transient_idle
from holon_actors.compat.thespian.troupe import UpdateTroupeSettings, troupe


@troupe(max_count=2, idle_count=1)
class Smith(Actor):
    """Works until it is told "done", unless it gets a number."""

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if isinstance(msg, ActorSystemMessage):
            return
        if msg == "break":
            raise ValueError("the hammer")
        if msg == "die":
            os._exit(3)
        self.troupe_work_in_progress = msg == "begin"
        self.send(sender, (msg, self.myAddress))


def test_the_members_of_a_troupe_share_the_work(simple: ActorSystem) -> None:
    smiths = simple.createActor(Smith)
    first, second = simple.ask(smiths, "begin"), simple.ask(smiths, "begin")
    assert first[1] != second[1]
    assert smiths not in (first[1], second[1])
    assert simple.ask(smiths, 3) is None
    assert simple.ask(smiths, "troupe:status?") == "Idle=1, Max=2, Busy=2, Free=0, Pending=1"
    assert simple.ask(first[1], "done") == ("done", first[1])
    assert simple.listen() == (3, first[1])


def test_idle_members_beyond_the_limit_are_dismissed(simple: ActorSystem) -> None:
    smiths = simple.createActor(Smith)
    members = [simple.ask(smiths, "begin")[1] for _ in range(2)]
    for member in members:
        simple.ask(member, "done")
    simple.tell(smiths, WakeupMessage(2, "holon_actors.compat.thespian.troupe"))
    assert [member.is_alive for member in members] == [False, True]


def test_the_limits_of_a_troupe_can_be_changed(simple: ActorSystem) -> None:
    smiths = simple.createActor(Smith)
    limits = simple.ask(smiths, UpdateTroupeSettings(max_count=5))
    assert (limits.max_count, limits.idle_count) == (5, 1)
    assert simple.ask(smiths, "troupe:set_idle_count=4") == "Set troupe idle_count to 4"
    assert "Error changing max_count" in simple.ask(smiths, "troupe:set_max_count=many")
    with pytest.raises(ValueError, match="at least 1"):
        UpdateTroupeSettings(idle_count=0)


def test_work_that_fails_goes_back_to_the_one_who_sent_it(simple: ActorSystem) -> None:
    smiths = simple.createActor(Smith)
    poison = simple.ask(smiths, "break")
    assert poison == PoisonMessage("break")
    assert "the hammer" in poison.details
    assert simple.ask(smiths, 1)[0] == 1


@pytest.mark.system
def test_work_that_ends_the_processes_of_two_members_is_not_given_to_a_third() -> None:
    system = ActorSystem("multiprocTCPBase", transientUnique=True)
    try:
        poison = system.ask(system.createActor(Smith), "die", 50)
        assert poison == PoisonMessage("die")
        assert "2 members of the troupe" in poison.details
    finally:
        system.shutdown()


class Reporter(Actor):
    """Reports its end to the first that has sent it a message."""

    first: ActorAddress

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if isinstance(msg, ActorExitRequest):
            self.send(self.first, "exits")
        elif not hasattr(self, "first"):
            self.first = sender


@transient(0.001)
class Mayfly(Reporter):
    pass


@transient_idle(0.001)
class Idler(Reporter):
    pass


@pytest.mark.parametrize("kind", [Mayfly, Idler])
def test_a_transient_actor_exits_by_itself(simple: ActorSystem, kind: type[Actor]) -> None:
    actor = simple.createActor(kind)
    assert simple.ask(actor, "hello", 30) == "exits"


@initializing_messages([("name", str), ("size", int, True)], initdone="ready")
class Prepared(ActorTypeDispatcher):
    name: str
    size_sender: ActorAddress

    def ready(self) -> None:
        self.send(self.size_sender, f"ready: {self.name}")

    def receiveMsg_float(self, msg: float, sender: ActorAddress) -> None:
        self.send(sender, msg)


def test_an_actor_begins_when_it_has_the_messages_that_it_needs(simple: ActorSystem) -> None:
    actors = [simple.createActor(Prepared) for _ in range(2)]
    for actor in actors:
        assert simple.ask(actor, 0.5) is None
        assert simple.ask(actor, "axe") is None
        assert simple.ask(actor, 3) == "ready: axe"
        assert simple.listen() == 0.5
        assert simple.ask(actor, 1.5) == 1.5


@initializing_messages([("size", int)], initdone="ready")
class Divider(Actor):
    def __init__(self) -> None:
        self.size: Any = None

    def ready(self) -> None:
        self.share = 1 / self.size

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if not isinstance(msg, ActorSystemMessage):
            self.send(sender, self.share / msg)


@pytest.mark.system
def test_a_kept_message_that_fails_goes_back_and_the_others_are_handled(
    either: ActorSystem,
) -> None:
    actor = either.createActor(Divider)
    for message in (1.0, 0.0, 2.0, 2, 4.0):
        either.tell(actor, message)
    first, poison, *others = (either.listen(30) for _ in range(4))
    assert (first, poison.poisonMessage, others) == (0.5, 0.0, [0.25, 0.125])


def test_an_actor_whose_initdone_fails_returns_the_message_and_waits(simple: ActorSystem) -> None:
    actor = simple.createActor(Divider)
    assert simple.ask(actor, 1.0) is None
    assert simple.ask(actor, 0).poisonMessage == 0
    assert simple.ask(actor, 2.0) is None
    assert [simple.ask(actor, 2), simple.listen(), simple.listen()] == [0.5, 0.25, None]


@troupe(max_count=1, idle_count=1)
class Clumsy(ActorTypeDispatcher):
    def receiveMsg_str(self, msg: str, sender: ActorAddress) -> None:
        self.troupe_work_in_progress = True
        raise ValueError(msg)

    def receiveMsg_int(self, msg: int, sender: ActorAddress) -> None:
        self.send(sender, msg)


def test_work_that_has_failed_is_no_longer_in_progress(simple: ActorSystem) -> None:
    clumsy = simple.createActor(Clumsy)
    assert isinstance(simple.ask(clumsy, "oops").error, ValueError)
    assert [simple.ask(clumsy, number) for number in range(3)] == [0, 1, 2]


def test_a_message_of_the_constructor_makes_no_member_a_manager(simple: ActorSystem) -> None:
    made = []

    @troupe()
    class Eager(ActorTypeDispatcher):
        def __init__(self) -> None:
            made.append(self)
            if len(made) < 10:
                self.send(self.myAddress, "prepare")

        def receiveMsg_int(self, msg: int, sender: ActorAddress) -> None:
            self.send(sender, msg)

    assert simple.ask(simple.createActor(Eager), 1) == 1
    assert len(made) == 2


@troupe(max_count=1, idle_count=1)
class Temp(ActorTypeDispatcher):
    def receiveMsg_int(self, msg: int, sender: ActorAddress) -> None:
        self.send(sender, msg)
        self.send(self.myAddress, ActorExitRequest())


@pytest.mark.system
def test_work_does_not_fail_because_members_exit_before_they_get_it() -> None:
    system = ActorSystem("multiprocTCPBase", transientUnique=True)
    try:
        temps = system.createActor(Temp)
        for number in range(4):
            system.tell(temps, number)
        assert sorted((system.listen(50) for _ in range(4)), key=str) == [0, 1, 2, 3]
    finally:
        system.shutdown()
