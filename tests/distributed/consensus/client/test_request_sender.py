"""The outcomes of one attempt with one member."""

from __future__ import annotations

import errno
from typing import Any

from holon_actors.actors import Actor
from holon_actors.actors.remote.endpoints import named_peer
from holon_actors.distributed.consensus import MemberStopped
from holon_actors.distributed.consensus.client.request_sender import (
    RequestSender,
    StoppedMembers,
    member_name,
    member_url,
)
from holon_actors.distributed.consensus.client.targets import Targets
from holon_actors.distributed.consensus.wire.requests import Answers, OpenSession
from holon_actors.testing import Simulation


class Answering(Actor):
    def receive(self, message: Any, sender: Any) -> None:
        self.reply(Answers([7], "", {}, 1))


def test_a_member_that_clients_should_not_ask_any_more_still_answers_what_it_was_asked() -> None:
    async def scenario(sim: Simulation) -> None:
        sim.node("d").spawn(Answering, name=member_name("raft"))
        targets = Targets({"d": "sim://d"})
        sender = RequestSender(sim.node("client"), "raft", targets, attempt_s=2.0)

        def request() -> OpenSession:
            targets.learn("", {"a": "sim://a"})  # from the answer to another attempt
            return OpenSession()

        answers, _ = await sender.ask(request)
        assert isinstance(answers, Answers)
        assert answers.outcomes == [7]
        sender.close()

    Simulation(1).run(scenario)


def test_a_member_is_dialled_by_its_name_unless_its_system_has_another() -> None:
    assert named_peer(member_url("a", "tcp://h:1")) == "a"
    assert named_peer(member_url("a", "tcp://h:1?peer=shared")) == "shared"
    assert named_peer(member_url("a+b=c", "tcp://h:1")) == "a+b=c"


# --- stopped members ---


def stopped(name: str, number: int | None) -> MemberStopped:
    error = MemberStopped("g", name, "its disk")
    if number is not None:
        error.errno = number
    return error


def test_nobody_is_left_when_all_have_full_disks() -> None:
    members = StoppedMembers(())
    for name in "ab":
        assert not members.are_all("ab")
        members.add(name, stopped(name, errno.ENOSPC))
    assert members.are_all("ab")
    members.forget("a")
    assert not members.are_all("ab")


def test_a_member_elsewhere_may_be_started_again_and_one_of_this_process_may_not() -> None:
    members = StoppedMembers(("a",))
    for name in "ab":
        members.add(name, stopped(name, errno.EIO))
    assert members.are_all("a")
    assert not members.are_all("ab")


def test_a_reason_names_the_cause_once() -> None:
    members = StoppedMembers(())
    assert members.explained("no leader") == "no leader"
    assert members.cause is None
    members.add("a", error := stopped("a", None))
    assert members.explained("no leader") == f"no leader; {error}"
    assert members.explained(str(error)) == str(error)
    assert members.cause is error
    members.clear()
    assert members.explained("no leader") == "no leader"
