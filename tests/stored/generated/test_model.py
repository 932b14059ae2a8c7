"""The model notices what it should: each small program passes, and fails once a bug is planted."""

from typing import NamedTuple

import pytest

from holon_actors import StoredActor
from tests.stored.generated import verdicts
from tests.stored.generated.programs import Action, ActorClass, Program, Script, Step

KEY = "A/a0"
send = StoredActor.send
remind = StoredActor.remind
broadcast = StoredActor.broadcast


def do_nothing(*_arguments):
    pass


def send_twice(actor, ref, message):
    send(actor, ref, message)
    send(actor, ref, message)


def tell_instead(actor, ref, message):
    ref.tell(message)


def remind_at_once(actor, name, message, **_times):
    remind(actor, name, message, after=0.001)


def broadcast_twice(actor, item):
    broadcast(actor, item)
    broadcast(actor, item)


def make_step(op, kind, **fields):
    """Return a step whose message changes the state."""
    return Step(op, scripts=[Script(kind, KEY, steps=[Step("set")])], **fields)


SEND = make_step("send", "stored")
REMIND = make_step("remind", "reminder", name="x", seconds=1.5)
SUBMIT = make_step("submit", "update", seconds=4)


class Bug(NamedTuple):
    method: str
    replacement: object
    steps: list[Step]
    rule: str


BUGS = {
    "a lost row": Bug("insert", do_nothing, [Step("set"), Step("insert")], "atomic:ask"),
    "a doubled message": Bug("send", send_twice, [SEND], "twice:stored"),
    "a message of an undone handler": Bug(
        "send", tell_instead, [SEND, Step("raise")], "unsent:stored"
    ),
    "a lost delete": Bug("delete", do_nothing, [Step("set"), Step("delete")], "final_memory"),
    "an early reminder": Bug("remind", remind_at_once, [REMIND], "too_soon:reminder"),
    "a lost cancel of a reminder": Bug(
        "cancel_reminder", do_nothing, [REMIND, Step("cancel_reminder", "x")], "cancelled:reminder"
    ),
    "a lost timer": Bug(
        "schedule", do_nothing, [make_step("schedule", "timer", seconds=0.03)], "lost:timer"
    ),
    "a lost event": Bug(
        "send_event", do_nothing, [SUBMIT, Step("send_event")], "lost_job_call:ask"
    ),
    "a lost cancel of a job": Bug(
        "cancel_job", do_nothing, [SUBMIT, Step("cancel_job")], "lost_job_call:ask"
    ),
    "a lost broadcast": Bug("broadcast", do_nothing, [Step("broadcast")], "follower_stuck:ask"),
    "a doubled broadcast": Bug("broadcast", broadcast_twice, [Step("broadcast")], "follower_order"),
    "a lost member": Bug("members", [], [], "members"),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS.values(), ids=BUGS)
def test_the_model_names_the_rule_that_a_bug_breaks(bug, monkeypatch):
    follow = Action(0, [Script("snapshot", KEY)], member="ada")
    ask = Action(0.5, [Script("ask", KEY, steps=bug.steps)])
    program = Program({"A": ActorClass(["tables"])}, [follow, ask])
    assert verdicts.judge(program).problems == []

    monkeypatch.setattr(StoredActor, bug.method, bug.replacement)
    assert bug.rule in [problem.rule for problem in verdicts.judge(program).problems]
