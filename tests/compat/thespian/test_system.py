"""The system, as the program outside of the actors uses it."""

from __future__ import annotations

import threading
from datetime import timedelta
from typing import Any

import pytest

from holon_actors import SystemNotRunning, blocking
from holon_actors.blocking import BlockedLoop
from holon_actors.compat.thespian import (
    Actor,
    ActorExitRequest,
    ActorSystem,
    ActorSystemMessage,
    ActorSystemStartupFailure,
    InvalidActorAddress,
    InvalidActorSpecification,
    NoCompatibleSystemForActor,
    PoisonMessage,
    UnsupportedByHolon,
    requireCapability,
)


class Echo(Actor):
    """Sends back what it gets, several times if that is a number."""

    def receiveMessage(self, msg: Any, sender: Any) -> None:
        if isinstance(msg, ActorSystemMessage):
            return
        for _ in range(msg if isinstance(msg, int) else 1):
            self.send(sender, msg)


class Noting(Actor):
    def receiveMessage(self, msg: Any, sender: Any) -> None:
        if isinstance(msg, list):
            msg.append("noted")


class Failing(Actor):
    def __init__(self) -> None:
        raise OSError("no disk")


@requireCapability("gpu")
class Painter(Echo):
    pass


@pytest.mark.system
def test_an_ask_returns_what_the_actor_sends_back(either: ActorSystem) -> None:
    assert either.ask(either.createActor(Echo), "hello", 30) == "hello"


def test_messages_beyond_the_first_are_for_listen(simple: ActorSystem) -> None:
    assert simple.ask(simple.createActor(Echo), 2) == 2
    assert simple.listen() == 2
    assert simple.listen() is None


def test_with_the_simple_base_the_work_is_done_when_a_tell_returns(simple: ActorSystem) -> None:
    notes: list[str] = []
    simple.tell(simple.createActor(Noting), notes)
    assert notes == ["noted"]


def test_an_ask_that_nobody_can_answer_ends_before_its_time(simple: ActorSystem) -> None:
    silent = simple.createActor(Noting)
    assert simple.ask(silent, "anybody?", timedelta(days=1)) is None
    assert simple.ask(silent, "anybody?") is None


def test_messages_of_the_system_are_hidden_from_the_program(simple: ActorSystem) -> None:
    class Turncoat(Actor):
        def receiveMessage(self, msg: Any, sender: Any) -> None:
            self.send(sender, ActorExitRequest())

    assert simple.ask(simple.createActor(Turncoat), "you") is None


def test_an_actor_is_found_by_the_name_of_its_class(simple: ActorSystem) -> None:
    echo = simple.createActor(f"{Echo.__module__}.Echo")
    assert simple.ask(echo, "found") == "found"


@pytest.mark.parametrize("wrong", ["Echo", "tests.compat.thespian.test_system.Ekko", dict, 7])
def test_what_is_no_class_of_actors_is_refused(simple: ActorSystem, wrong: Any) -> None:
    with pytest.raises(InvalidActorSpecification):
        simple.createActor(wrong)


@pytest.mark.system
def test_the_error_of_a_constructor_is_raised_by_create_actor(either: ActorSystem) -> None:
    with pytest.raises(OSError, match="no disk"):
        either.createActor(Failing)


def test_an_actor_needs_the_capabilities_that_it_names(simple: ActorSystem) -> None:
    with pytest.raises(NoCompatibleSystemForActor, match="Painter"):
        simple.createActor(Painter)
    simple.updateCapability("gpu", True)
    painter = simple.createActor(Painter)
    assert simple.ask(painter, "portrait") == "portrait"
    simple.updateCapability("gpu")
    assert simple.ask(painter, "portrait") is None


def test_a_global_name_stands_for_one_actor_until_that_exits(simple: ActorSystem) -> None:
    first = simple.createActor(Echo, globalName="echo")
    assert simple.createActor("not.even.a.Class", globalName="echo") == first
    simple.tell(first, ActorExitRequest())
    assert simple.createActor(Echo, globalName="echo") != first


def test_a_private_context_gets_only_its_own_answers(simple: ActorSystem) -> None:
    echo = simple.createActor(Echo)
    answers = []

    def ask() -> None:
        with simple.private() as mine:
            answers.append(mine.ask(echo, "private"))

    simple.tell(echo, "shared")
    thread = threading.Thread(target=ask)
    thread.start()
    thread.join()
    assert answers == ["private"]
    assert simple.listen() == "shared"


def test_systems_of_a_program_are_one_until_the_shutdown() -> None:
    first = ActorSystem()
    try:
        echo = first.createActor(Echo, globalName="shared")
        assert ActorSystem().createActor(Echo, globalName="shared") == echo
        ActorSystem("simpleSystemBase").tell(echo, "still here")
        assert ActorSystem().listen() == "still here"
    finally:
        first.shutdown()
    second = ActorSystem()
    second.shutdown()
    second.shutdown()
    for use in (second.listen, lambda: first.createActor(Echo), lambda: first.tell(echo, 1)):
        with pytest.raises(SystemNotRunning, match="new ActorSystem"):
            use()


def test_an_actor_can_use_the_system_but_not_wait_for_it(simple: ActorSystem) -> None:
    class Insider(Actor):
        def receiveMessage(self, msg: Any, sender: Any) -> None:
            if isinstance(msg, ActorSystemMessage):
                return
            echo = simple.createActor(Echo)
            simple.tell(echo, "from the inside")
            self.send(sender, echo)
            if msg == "wait":
                simple.listen()

    insider = simple.createActor(Insider)
    echo = simple.ask(insider, "go")
    assert simple.listen() == "from the inside"
    assert simple.ask(echo, 1) == 1
    simple.tell(insider, "wait")
    answers = [simple.listen() for _ in range(5)]  # as the message is tried twice
    (poison,) = [answer for answer in answers if isinstance(answer, PoisonMessage)]
    assert isinstance(poison.error, BlockedLoop)


def test_a_message_needs_an_address(simple: ActorSystem) -> None:
    with pytest.raises(InvalidActorAddress, match="'echo' is not the address"):
        simple.tell("echo", "hello")  # type: ignore[arg-type]


def test_a_system_base_that_thespian_does_not_have_is_refused() -> None:
    with pytest.raises(ActorSystemStartupFailure, match="simpleSystemBase, multiprocQueueBase"):
        ActorSystem("quantumBase", transientUnique=True)


def test_what_cannot_be_had_says_what_to_use_instead(simple: ActorSystem) -> None:
    with pytest.raises(UnsupportedByHolon, match="name its class in createActor"):
        simple.loadActorSource("actors.zip")
    with pytest.raises(UnsupportedByHolon, match="holon node FILE --join"):
        ActorSystem(
            "multiprocTCPBase", {"Convention Address.IPv4": ("leader.example", 1900)}, None, True
        )


def test_a_listen_without_a_time_limit_ends_when_another_thread_shuts_down() -> None:
    heard = []
    with blocking.ActorSystem() as holon:
        system = ActorSystem(holon, transientUnique=True)
        listener = threading.Thread(target=lambda: heard.append(system.listen()), daemon=True)
        listener.start()
        while not any("receive" in each.__qualname__ for each in holon._loop._end_callbacks.copy()):
            holon.is_busy(holon.ref("holon://holon/nobody"))  # gives the listener a turn
    listener.join(30)
    assert heard == [None]
