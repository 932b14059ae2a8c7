"""Which message begins next."""

from __future__ import annotations

import random

import pytest

from holon_actors.integrations.consuming.intake import Intake
from holon_actors.integrations.consuming.source import Message
from tests.support.soak import runs


def messages(source: str, *keys: str, attempts: int = 1) -> list[Message]:
    return [
        Message(source, str(n), b"", None, key=key.encode() or None, attempts=attempts)
        for n, key in enumerate(keys)
    ]


def begun(intake: Intake) -> list[Message]:
    found = []
    while (message := intake.next()) is not None:
        found.append(message)
    return found


def test_messages_with_one_key_run_one_after_the_other() -> None:
    intake = Intake(10)
    intake.add(messages("p", "a", "b", "a", "", "a"))
    first = begun(intake)
    assert [message.place for message in first] == ["0", "1", "3"]
    intake.end(first[0])
    (second,) = begun(intake)
    assert second.place == "2"
    assert begun(intake) == []
    intake.end(second)
    assert [message.place for message in begun(intake)] == ["4"]


def test_a_slow_source_leaves_a_slot_for_one_that_has_nothing_under_way() -> None:
    intake = Intake(4)
    intake.add(messages("quick", ""))
    intake.end(begun(intake)[0])
    intake.add(messages("slow", *[""] * 10))
    assert len(begun(intake)) == 3
    intake.add(messages("quick", "", ""))
    assert [message.source for message in begun(intake)] == ["quick"]


def test_a_source_that_is_known_has_room_before_its_first_message() -> None:
    intake = Intake(4)
    intake.know("quick")
    intake.add(messages("slow", *[""] * 10))
    assert len(begun(intake)) == 3
    intake.add(messages("quick", ""))
    assert len(begun(intake)) == 1


def test_a_message_that_may_have_ended_a_process_runs_alone() -> None:
    intake = Intake(4)
    intake.add(messages("p", "", ""))
    intake.add(messages("p", "", attempts=3))
    intake.add(messages("p", ""))
    before = begun(intake)
    assert len(before) == 2
    for message in before:
        intake.end(message)
    (suspect,) = begun(intake)
    assert suspect.may_have_killed
    intake.end(suspect)
    assert len(begun(intake)) == 1


def test_a_source_that_is_halted_waits_and_others_go_on() -> None:
    intake = Intake(4)
    intake.add(messages("a", "", ""))
    first, second = begun(intake)
    intake.halt(first)
    intake.add([*messages("a", "", ""), *messages("b", "")])
    intake.end(second)
    assert [message.source for message in begun(intake)] == ["b"]
    intake.end(first)
    assert [message.source for message in begun(intake)] == ["a", "a"]


@pytest.mark.parametrize("seed", range(runs(500, quick=50)))
def test_all_messages_begin_once_and_no_limit_is_broken(seed: int) -> None:
    rng = random.Random(seed)
    slots = rng.randint(1, 6)
    intake, running, done = Intake(slots), list[Message](), list[Message]()
    came: list[Message] = []
    for _ in range(300):
        if rng.random() < 0.4 and len(came) < 100:
            attempts = 3 if rng.random() < 0.1 else 1
            new = messages(rng.choice("xyz"), rng.choice(["", "a", "b"]), attempts=attempts)
            came += new
            intake.add(new)
        elif running:
            ended = running.pop(rng.randrange(len(running)))
            done.append(ended)
            intake.end(ended)
        running += begun(intake)
        assert intake.in_flight == len(running) <= slots
        keys = [(each.source, each.key) for each in running if each.key]
        assert len(keys) == len({*keys})
        assert len(running) == 1 or not any(each.may_have_killed for each in running)
    while running:
        ended = running.pop()
        done.append(ended)
        intake.end(ended)
        running += begun(intake)
    assert {*done} == {*came}
    assert len(done) == len(came)
    for source in "xyz":
        for key in (b"a", b"b"):
            of_key = [each for each in came if (each.source, each.key) == (source, key)]
            assert [each for each in done if each in of_key] == of_key


def test_messages_of_a_source_that_is_removed_have_not_begun() -> None:
    intake = Intake(1)
    came = messages("p", "a", "a", "b")
    for message in came:
        message.has_started = True
    intake.add(came)
    assert begun(intake) == [came[0]]
    intake.remove("p")
    assert [message.has_started for message in came] == [True, False, False]


@pytest.mark.parametrize("order", [("p", "retry"), ("retry", "p")])
def test_a_replay_and_the_records_with_its_key_take_turns(order: tuple[str, str]) -> None:
    intake, ran = Intake(10), []
    for source in order:
        found = messages(source, "a", "a")
        for message in found:
            message.is_replay = source == "retry"
        intake.add(found)
    for _ in range(4):
        (message,) = begun(intake)
        ran.append((message.source, message.place))
        intake.end(message)
    assert sorted(ran) == [("p", "0"), ("p", "1"), ("retry", "0"), ("retry", "1")]
    assert ran.index(("retry", "0")) < ran.index(("retry", "1"))
    assert intake.in_flight == intake.count("p") == intake.count("retry") == 0
