"""`holon raft`: its output, the members that it asks, and its exit codes.

Most members here are actors with prepared answers; the last tests have a real group.
"""

from __future__ import annotations

import asyncio
import json
from functools import partial

import pytest

from holon_actors import Actor, ActorSystem
from holon_actors.cli.attach import connection
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.apply.outcomes import Refusal
from holon_actors.distributed.consensus.core import reasons
from holon_actors.distributed.consensus.machines import Add, Counter
from holon_actors.distributed.consensus.status import MemberStatus, RaftStatus
from holon_actors.distributed.consensus.wire.requests import (
    Answers,
    ChangeMembers,
    Describe,
    HandOver,
    LogLine,
    ReadLog,
    TakeSnapshot,
)

MEMBERS = [
    MemberStatus("a", "tcp://10.0.0.1:7501", True, "", 120),
    MemberStatus("b", "tcp://10.0.0.2:7501", True, "replicate", 119),
    MemberStatus("d", "tcp://10.0.0.4:7501", False, "snapshot", -1),
]


def status(group, **facts):
    plain = {
        "group": group,
        "group_id": "00c0ffee00c0ffee",
        "node": "a",
        "role": "leader",
        "term": 7,
        "leader": "a",
        "commit_index": 119,
        "applied_index": 119,
        "last_index": 120,
        "durable_index": 120,
        "first_index": 80,
        "snapshot_index": 100,
        "now": 12.5,
        "sessions": 2,
        "waiting": 1,
        "refused": 0,
        "members": MEMBERS,
        "joint": False,
        "stopped": "",
    }
    return RaftStatus(**plain | facts)


class Member(Actor):
    """Gives prepared answers, and records the requests."""

    def __init__(
        self, group, asked, outcome=None, leader="a", members=None, elects=0, silent=False, **facts
    ):
        self.group = group
        self.silent = silent
        self.asked = asked
        self.answers = Answers([outcome], leader, members or {}, 1)
        self.elects = elects  # for so many answers
        self.facts = {"leader": leader, **facts}

    def receive(self, message, sender):
        self.asked.append(message)
        if self.silent:
            self.defer_reply()
            return None
        match message:
            case Describe():
                return status(self.group, **self.facts)
            case ReadLog(last=last):
                lines = [
                    LogLine(index, 7, "command", 40, f"Put(key='{index}'" + ", " * 80)
                    for index in range(118, 121)
                ]
                return lines[-last:]
        if self.elects:
            self.elects -= 1
            return Answers([Refusal(reasons.NO_LEADER, "", False)], "", {}, 1)
        return self.answers


@pytest.fixture
def member_system(run_system):
    """Start a member in a system of its own. Returns the system and the list of requests to the
    member.
    """

    def run(*groups, name="a", bind=None, **answers):
        running = run_system(name, bind=bind)
        asked = []
        for group in groups:
            running.on_loop(
                lambda group=group: running.system.spawn(
                    Member, group, asked, name=f"raft:{group}", **answers
                )
            )
        return running, asked

    return run


def test_status_shows_a_member_and_the_others_as_it_knows_them(holon, member_system):
    member_system("bank")
    ended = holon("raft", "status", "a")
    assert (ended.code, ended.err) == (0, "")
    assert "role             leader" in ended.out
    assert "group id         00c0ffee00c0ffee" in ended.out
    assert "log              80 to 120" in ended.out
    assert "rejected" not in ended.out
    row = next(line for line in ended.out.splitlines() if "10.0.0.2" in line)
    assert row.split() == ["b", "tcp://10.0.0.2:7501", "yes", "119", "replicate"]
    found = json.loads(holon("raft", "status", "a", "bank", "--json").out)
    assert (found["term"], found["leader"], found["members"][2]["match"]) == (7, "a", -1)
    assert "type" not in str(found)
    drawn = holon("visualize", "--raft", "a", "--group", "bank", "--format", "mermaid").out
    assert 'n0 -->|"snapshot"| n2' in drawn
    assert json.loads(holon("visualize", "--raft", "a", "--json").out) == found


def test_a_member_that_knows_of_no_leader_or_is_between_two_sets_says_so(holon, member_system):
    member_system("bank", leader="", role="candidate", joint=True)
    ended = holon("raft", "status")
    assert "leader           unknown" in ended.out
    assert "joint consensus" in ended.err


def test_a_member_that_was_removed_says_so(holon, member_system):
    member_system("bank", node="x", role="follower")
    assert "not a member of the group" in holon("raft", "status").err


def test_members_lists_who_takes_part(holon, member_system):
    member_system("bank")
    lines = holon("raft", "members", "a", "bank").out.splitlines()
    assert [line.split()[0] for line in lines if "tcp://" in line] == ["a", "b", "d"]
    found = json.loads(holon("raft", "members", "--json").out)
    assert [(each["name"], each["voter"]) for each in found] == [
        ("a", True),
        ("b", True),
        ("d", False),
    ]


def test_log_shows_the_last_entries(holon, member_system):
    _, asked = member_system("bank")
    ended = holon("raft", "log", "a", "--last", "2")
    assert asked == [ReadLog(2)]
    rows = [line for line in ended.out.splitlines() if "command" in line]
    assert [row.split()[:4] for row in rows] == [
        ["119", "7", "command", "40"],
        ["120", "7", "command", "40"],
    ]
    assert max(map(len, rows)) < 160
    assert [line["index"] for line in json.loads(holon("raft", "log", "--json").out)] == [
        118,
        119,
        120,
    ]


@pytest.mark.parametrize(
    ("words", "request_"),
    [
        (["add", "a", "d", "tcp://h:1"], ChangeMembers({"d": "tcp://h:1"}, {}, [], [], [])),
        (
            ["add", "a", "bank", "d", "tcp://h:1", "--learner"],
            ChangeMembers({}, {"d": "tcp://h:1"}, [], [], []),
        ),
        (["remove", "a", "b"], ChangeMembers({}, {}, [], [], ["b"])),
        (["remove", "a", "b", "--force"], ChangeMembers({}, {}, [], [], ["b"], force=True)),
        (["promote", "a", "bank", "d"], ChangeMembers({}, {}, ["d"], [], [])),
        (["transfer", "a"], HandOver("")),
        (["transfer", "a", "bank", "--to", "b"], HandOver("b")),
    ],
)
def test_a_change_is_what_was_asked_for(holon, member_system, words, request_):
    _, asked = member_system("bank")
    assert holon("raft", *words) == holon("raft", *words)
    assert asked == [request_, request_]
    ended = holon("raft", *words, "--json")
    assert json.loads(ended.out) == {"group": "bank", "done": True}


def test_a_change_waits_while_a_leader_is_elected(holon, member_system):
    _, asked = member_system("bank", elects=2)
    ended = holon("raft", "remove", "a", "b")
    assert (ended.code, len(asked)) == (0, 3)


@pytest.mark.parametrize(("words", "hint"), [(["remove", "a", "b"], True), (["status"], False)])
def test_a_change_that_takes_longer_may_go_on(holon, member_system, words, hint):
    member_system("bank", silent=True)
    ended = holon("raft", *words, "--timeout", "50ms")
    assert ended.code == 124
    assert ("may still complete" in ended.err) is hint


def test_snapshot_says_at_which_index(holon, member_system):
    _, asked = member_system("bank", outcome=120)
    assert holon("raft", "snapshot", "a").out == "snapshot at index 120\n"
    assert json.loads(holon("raft", "snapshot", "a", "--json").out) == {"index": 120}
    assert asked == [TakeSnapshot(), TakeSnapshot()]


def test_what_only_the_leader_does_goes_on_to_the_leader(holon, member_system):
    leader, asked = member_system("bank", name="b", bind="tcp://127.0.0.1:0")
    refusal = Refusal(reasons.NOT_LEADER, "", unknown=False)
    _, first = member_system("bank", outcome=refusal, leader="b", members={"b": leader.url})
    ended = holon("raft", "remove", "a", "c")
    assert (ended.code, ended.out) == (0, "")
    assert f"b at {leader.url}" in ended.err
    assert first == asked == [ChangeMembers({}, {}, [], [], ["c"])]


@pytest.mark.slow
def test_a_leader_that_cannot_be_reached_is_named(holon, member_system, runtime_dir, monkeypatch):
    monkeypatch.setattr(connection, "ActorSystem", partial(ActorSystem, heartbeat=0.05))
    refusal = Refusal(reasons.NOT_LEADER, "", unknown=False)
    members = {"b": f"ipc://{runtime_dir}/nobody.sock"}
    member_system("bank", outcome=refusal, leader="b", members=members)
    ended = holon("raft", "remove", "a", "c")
    assert ended.code == 4
    assert "b at ipc://" in ended.err


@pytest.mark.parametrize(
    ("refusal", "leader", "code", "says"),
    [
        (Refusal(reasons.NOT_LEADER, "", False), "", 1, "currently no leader"),
        (Refusal(reasons.NOT_LEADER, "", False), "b", 1, "leader is b"),
        (Refusal(reasons.NO_LEADER, "", False), "", 1, "no-leader"),
        (Refusal(reasons.CHANGE_PENDING, "", False), "a", 1, "change-pending"),
        (Refusal(reasons.NOT_A_MEMBER, "x is none", False), "a", 2, "not-a-member (x is none)"),
        (Refusal(reasons.DUPLICATE_MEMBER, "", False), "a", 2, "duplicate-member"),
        (Refusal(reasons.LAST_VOTER, "", False), "a", 2, "last-voter"),
        (Refusal(reasons.LOST_LEADERSHIP, "", True), "a", 1, "may still have been applied"),
    ],
)
def test_a_refusal_is_one_line_and_an_exit_code(holon, member_system, refusal, leader, code, says):
    member_system("bank", outcome=refusal, leader=leader)
    ended = holon("raft", "remove", "a", "x", "--timeout", "300ms")
    assert (ended.code, ended.out) == (code, "")
    assert says in ended.err
    assert len(ended.err.splitlines()) == 1


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (["status", "a", "shop"], 3, "no Raft group 'shop' at a"),
        (["status", "a"], 3, "several Raft groups at a"),
        (["status", "nobody"], 4, "no system 'nobody'"),
        (["status", "a", "bank", "more"], 2, "'more'"),
        (["add", "a", "d"], 2, "ENDPOINT [GROUP] NAME ADDRESS"),
        (["remove", "a"], 2, "ENDPOINT [GROUP] NAME"),
        (["log", "--last", "0"], 2, "--last"),
        (["elect", "a"], 2, "elect"),
    ],
)
def test_whatever_is_wrong_is_said(holon, member_system, words, code, says):
    member_system("bank", "orders")
    ended = holon("raft", *words)
    assert (ended.code, ended.out) == (code, "")
    assert says in ended.err
    assert "Traceback" not in ended.err


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["add", "a", "e", "127.0.0.1:7515"], "'127.0.0.1:7515': expected SCHEME://..."),
        (["add", "a", "bank", "e", "tcp://10.0.0.4"], "'tcp://10.0.0.4': a port is missing"),
        (["add", "a", "e", "http://10.0.0.4:7515", "--learner"], "unknown scheme 'http'"),
        (["add", "a", "no name", "tcp://h:1"], "'no name': a name"),
        (["remove", "a", ""], "'': a name"),
        (["promote", "a", "bank", "x/y"], "'x/y': a name"),
        (["transfer", "a", "--to", "no name"], "'no name': a name"),
        (["transfer", "a", "--to", ""], "--to"),
        (["remove", "127.0.0.1:1", "b"], "write tcp://127.0.0.1:1"),
        (["status", "127.0.0.1:1"], "write tcp://127.0.0.1:1"),
        (["status", "tcp://127.0.0.1"], "a port is missing"),
        (["status", "tcp//127.0.0.1:1"], "expected SCHEME://..."),
        (["status", "http://127.0.0.1:1"], "unknown scheme 'http'"),
    ],
)
def test_what_can_be_no_name_or_endpoint_is_a_usage_error_and_nobody_is_asked(
    holon, member_system, words, says
):
    _, asked = member_system("bank")
    ended = holon("raft", *words)
    assert (ended.code, ended.out, asked) == (2, "", [])
    assert says in ended.err.splitlines()[0]


def test_a_system_without_groups_says_so(holon, member_system):
    member_system()
    ended = holon("raft", "status")
    assert ended.code == 3
    assert "no Raft group at a (pid" in ended.err
    assert "still loading its log" in ended.err


@pytest.fixture
def group(run_system, tmp_path):
    """Start a real group of one member. Returns the member's endpoint."""
    running = run_system("a", bind="tcp://127.0.0.1:0")

    def call(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, running.loop).result(30)

    async def start():
        made = RaftGroup("a", {"a": running.url}, Counter(), tmp_path / "a", system=running.system)
        await made.start()
        for amount in (1, 2, 3):
            await made.propose(Add(amount), timeout=30.0)
        return made

    made = call(start())
    yield running.url
    call(made.close())


def test_a_real_member_is_shown(holon, group):
    found = json.loads(holon("raft", "status", group, "--json").out)
    assert (found["group"], found["role"], found["leader"]) == ("raft", "leader", "a")
    assert found["members"] == [
        {
            "name": "a",
            "address": group,
            "voter": True,
            "state": "",
            "match": found["durable_index"],
        }
    ]
    lines = json.loads(holon("raft", "log", group, "raft", "--json").out)
    assert [line["index"] for line in lines] == list(range(1, found["last_index"] + 1))
    assert {line["kind"] for line in lines} >= {"noop", "command"}
    assert any("Add(amount=3)" in line["text"] for line in lines)


@pytest.mark.slow
def test_a_real_member_does_what_it_is_asked_or_says_why_not(holon, group):
    taken = json.loads(holon("raft", "snapshot", group, "--json").out)["index"]
    assert json.loads(holon("raft", "status", group, "--json").out)["snapshot_index"] == taken
    for words, code, says in (
        (["remove", group, "a"], 2, "last-voter"),
        (["remove", group, "x"], 2, "not-a-member"),
        (["promote", group, "x"], 2, "not-a-member"),
        (["add", group, "a", group], 2, "duplicate-member"),
        (["transfer", group, "--to", "x"], 2, "not-a-member"),
    ):
        ended = holon("raft", *words)
        assert (ended.code, ended.out) == (code, ""), (words, ended)
        assert says in ended.err


@pytest.mark.slow
def test_a_new_group_is_forced_out_of_a_folder_and_begins_with_what_is_in_it(holon, tmp_path):
    async def count(amount):
        members = {"a": f"ipc://{tmp_path}/a.sock"}
        async with RaftGroup("a", members, Counter(), tmp_path / "a") as group:
            return await group.propose(Add(amount), timeout=30.0)

    folder = str(tmp_path / "a")
    assert asyncio.run(count(1)) == 1
    ended = holon("raft", "force-new-group", folder, "a")
    assert ended.code == 0
    assert ended.out.startswith("a is the only member of raft, at log index ")
    (forced,) = json.loads(holon("raft", "force-new-group", folder, "raft", "a", "--json").out)
    assert (forced["group"], forced["without"]) == ("raft", [])
    assert asyncio.run(count(2)) == 3


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (["a"], 2, "DIR [GROUP] NAME"),
        (["nowhere", "a"], 2, "log in 'nowhere'"),
        ([".", "a"], 2, "log in '.'"),
    ],
)
def test_a_new_group_takes_a_folder_that_has_something(
    holon, tmp_path, monkeypatch, words, code, says
):
    monkeypatch.chdir(tmp_path)
    ended = holon("raft", "force-new-group", *words)
    assert (ended.code, ended.out) == (code, "")
    assert says in ended.err


@pytest.mark.slow
def test_a_member_that_never_comes_is_waited_for_no_longer_than_asked(holon, group, runtime_dir):
    ended = holon("raft", "add", "a", "b", f"ipc://{runtime_dir}/b.sock", "--timeout", "300ms")
    assert ended.code == 124
    assert "may still complete" in ended.err
