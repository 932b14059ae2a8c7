"""The options `retries`, `retry_on` and `timeout` of `flow`."""

from __future__ import annotations

import asyncio
import inspect
import os
import pickle

import pytest

from holon_actors import ConfigError, Engine, current_call, flow, flows, needs, resource
from holon_actors.flows import FlowInputError, FlowTimeout, failure_path, using_clock
from holon_actors.flows.composition_codec import build, composition_of
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of
from tests.support.flow_clock import FakeClock
from tests.support.virtual_time import run_virtual


@flow(retries=2, retry_on=ConnectionError, timeout="30s")
def total(amounts: list[int], start: int = 0, *, negative: bool = False) -> int:
    """Add amounts."""
    if current_call().attempt == 1:
        raise ConnectionError("reset")
    return sum(amounts, start) * (-1 if negative else 1)


@flow(retries=1, timeout="30s", isolation="process")
def surviving(value: int) -> tuple[int, int]:
    if current_call().attempt == 1:
        os._exit(1)
    return value, os.getpid()


@pytest.fixture(autouse=True)
def clock():
    with using_clock(made := FakeClock()):
        yield made


def failing(attempts, error=ValueError):
    def fail(value):
        attempts.append(value)
        raise error(value)

    return fail


@pytest.mark.slow
def test_the_flow_has_the_name_the_signature_and_the_docstring_of_its_function():
    plain = flow(total.__wrapped__)
    assert (total.__name__, total.__doc__, total.meta) == ("total", "Add amounts.", plain.meta)
    assert (repr(total), type(total)) == (repr(plain), type(plain))
    assert inspect.signature(total) == inspect.signature(plain)
    assert (total.signature, total.input_schema()) == (plain.signature, plain.input_schema())


@pytest.mark.parametrize("made", [total, flow(total, on_error=repr), flow(total, name="other")])
def test_a_direct_call_passes_its_arguments_as_they_are(made):
    assert (made([1, 2]), made([1], 2), made(amounts=[1], negative=True)) == (3, 3, -1)
    assert made.apply([[1], 2]) == 3
    assert asyncio.run(flows.child(made)([1, 2])) == 3


def test_only_the_errors_of_retry_on_are_retried_and_only_so_often():
    covered, others = [], []
    with pytest.raises(KeyError) as raised:
        flow(failing(covered, KeyError), retries=2, retry_on=LookupError)(7)
    with pytest.raises(ValueError, match="7"):
        flow(failing(others), retries=2, retry_on=LookupError)(7)
    assert (covered, others) == ([7, 7, 7], [7])
    assert failure_path(raised.value) == "fail"


@pytest.mark.parametrize(("options", "expected"), [({}, 1), ({"retries": 2}, 3)])
def test_each_attempt_has_the_whole_timeout(options, expected):
    attempts = []

    @flow(timeout="1min", **options)
    async def hang(value):
        attempts.append(value)
        await asyncio.Event().wait()

    with pytest.raises(FlowTimeout, match="hang"):
        run_virtual(hang(1))
    assert len(attempts) == expected


def test_a_late_sync_function_runs_to_its_end_as_under_the_combinator(clock):
    finished = []

    @flow(timeout=1)
    def slow(value):
        clock.sleep(2)
        finished.append(value)

    with pytest.raises(FlowTimeout):
        slow(1)
    assert finished == [1]


def test_the_handler_gets_only_the_last_error_whichever_option_comes_first():
    attempts = []
    fail = failing(attempts)
    for made in (
        flow(fail, retries=2, on_error=repr),
        flow(flow(fail, on_error=repr), retries=2),
        flow(flow(fail, retries=2), on_error=repr).with_meta(name="other"),
    ):
        attempts.clear()
        assert (made(1), attempts) == ("ValueError(1)", [1, 1, 1])


def test_an_option_of_a_copy_replaces_that_of_the_flow_and_keeps_the_others():
    attempts = []
    made = flow(failing(attempts, KeyError), retries=5, retry_on=KeyError, name="lookup")
    copy = flow(made, retries=1)
    with pytest.raises(KeyError):
        copy(1)
    with pytest.raises(KeyError):
        flow(copy, retry_on=OSError)(2)
    with pytest.raises(KeyError):
        copy.retry(1).timeout(30)(3)
    assert (copy.meta.name, attempts) == ("lookup", [1, 1, 2, 3, 3, 3, 3])


def test_each_attempt_opens_its_own_call_resource():
    opened = []

    @resource(scope="call")
    def connection():
        opened.append(len(opened))
        yield opened[-1]

    @flow(retries=1)
    def query(text: str, on: int = needs(connection)) -> int:
        return 1 // on

    assert (query("select"), opened) == (1, [0, 1])


def test_the_flow_is_pickled_by_its_name_and_a_copy_with_its_options():
    assert pickle.loads(pickle.dumps(total)) is total
    copy = pickle.loads(pickle.dumps(flow(total, name="other")))
    assert (copy.meta.name, copy([1, 2])) == ("other", 3)


async def test_an_engine_validates_the_input_of_the_function():
    async with Engine() as engine:
        assert await engine.execute(total, {"amounts": ["1"], "negative": True}) == -1
        with pytest.raises(FlowInputError, match=r"total.*amounts"):
            await engine.execute(total, {"amounts": "none"})


@pytest.mark.system
async def test_an_attempt_whose_process_dies_is_retried_in_another():
    async with Engine() as engine:
        value, process = await engine.execute(surviving, 7)
    assert (value, process == os.getpid()) == (7, False)


def test_a_worker_is_asked_for_the_flow_by_its_name():
    assert composition_of(total) is None
    sent = composition_of(total.retry(2, retry_on=ConnectionError))
    assert sent.text == "retry(total)"
    assert build(sent.tree, lambda *_: total).body.flow is total


def test_the_fingerprint_has_the_options_and_like_any_other_not_the_isolation():
    assert fingerprint_of(total.with_meta(isolation="process")) == fingerprint_of(total)
    assert fingerprint_of(flow(total, retries=9)) != fingerprint_of(total)


def test_a_composition_without_a_name_is_sent_with_its_options():
    sent = composition_of(flow(total | total, retries=1, timeout=5))
    assert sent.text == "retry(timeout(pipe(total, total)))"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"retries": -1}, r"flow\(retries"),
        ({"retries": True}, r"flow\(retries"),
        ({"timeout": 0}, r"flow\(timeout"),
        ({"timeout": "soon"}, r"flow\(timeout"),
        ({"retries": 1, "retry_on": "KeyError"}, r"flow\(retry_on"),
        ({"retry_on": KeyError, "timeout": 1}, "without retries="),
        ({"retries": 1, "durable": True}, "on its steps, or timeout= on the submit"),
        ({"timeout": 1, "durable": True}, "on its steps, or timeout= on the submit"),
    ],
)
def test_an_invalid_option_is_rejected(options, message):
    async def work(value):
        return value

    with pytest.raises(ConfigError, match=message):
        flow(work, **options)


def test_a_flow_with_retries_cannot_become_durable_later():
    with pytest.raises(ConfigError, match="on its steps"):
        flow(asyncio.sleep, retries=1).with_meta(durable=True)


def test_a_generator_is_rejected_as_the_options_would_not_cover_its_items():
    def numbers(count):
        yield from range(count)

    with pytest.raises(ConfigError, match="generator"):
        flow(numbers, retries=1)
