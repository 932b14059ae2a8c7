"""`holon test --crashes` finds what a crash would break, and nothing else."""

import json

import pytest

FLOWS = """
from collections import Counter
from uuid import uuid4
from holon_actors import flow, flows
from holon_actors.flows import FlowTimeout

calls = Counter()

@flow
async def double(x: int) -> int:
    return 2 * x

@flow
async def count(x: int) -> int:
    calls[flows.idempotency_key()] += 1
    return calls[flows.idempotency_key()]

@flow(idempotent=False)
async def charge(x: int) -> int:
    return x

@flow(durable=True)
async def patient(x: int) -> int:
    await flows.sleep("30d")
    try:
        x += await flows.wait_for_event("more", int, timeout="7d")
    except FlowTimeout:
        x = -x
    return await flows.child(double)(x)

@flow(durable=True)
async def random(x: int) -> int:
    await double(uuid4().int % 10**9)
    return await double(x)

@flow(durable=True)
async def stuck(x: int) -> int:
    return await flows.wait_for_event("never", int)

counted = double | count
charged = double | charge
"""
MORE = [{"name": "more", "value": 2}]


@pytest.fixture
def tested(holon, write):
    write("jobs.py", FLOWS)

    def run(flow, *options, **case):
        write("cases.json", json.dumps([{"input": 1, **case}]))
        words = ("--test-cases", "cases.json", "--json", "--timeout", "50s", *options)
        ended = holon("test", f"jobs.py:{flow}", *words)
        assert ended.out, ended.err
        (outcome,) = json.loads(ended.out)["cases"]
        assert ended.code == (outcome["status"] == "failed")
        return outcome

    return run


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("case", [{"expected": -2}, {"expected": 6, "events": MORE}])
def test_sleeps_timeouts_events_and_children_survive_each_crash(tested, case):
    outcome = tested("patient", "--crashes", **case)
    assert outcome["reason"] == ""
    assert outcome["crashes"] >= 4


def test_a_case_with_events_needs_no_crashes(tested):
    assert tested("patient", expected=6, events=MORE)["status"] == "passed"


def test_a_step_that_must_not_run_twice_is_named(tested):
    outcome = tested("counted", "--crashes", expected=1)
    assert outcome["reason"].startswith("with a crash after commit ")
    assert outcome["reason"].endswith("in step 'count': the result differs")
    assert outcome["differences"][0]["actual"] == 2


@pytest.mark.slow
def test_an_unknown_outcome_is_a_note(tested):
    outcome = tested("charged", "--crashes", expected=2)
    assert outcome["status"] == "passed"
    assert "in step 'charge' raises OutcomeUnknown" in outcome["notes"][0]


def test_randomness_outside_a_step_fails_with_the_reason(tested):
    assert "paused (flow-changed)" in tested("random", "--crashes", expected=2)["reason"]


def test_a_missing_event_fails_even_if_an_error_is_expected(tested):
    assert tested("stuck", "--crashes", error=True)["reason"].endswith("'never'")


@pytest.mark.slow
def test_a_job_that_fails_as_expected_logs_nothing(holon, write, flows_file, caplog):
    cases = write("cases.json", '[{"name": "a", "input": "a", "error": "KeyError"}]')
    ended = holon("test", f"{flows_file}:fail", "--test-cases", cases, "--crashes")
    assert ended.code == 0, ended.out
    assert "has failed" not in ended.err + caplog.text
