from __future__ import annotations

import errno

from holon_actors.distributed.consensus import MemberStopped
from holon_actors.distributed.consensus.client.request_sender import StoppedMembers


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
