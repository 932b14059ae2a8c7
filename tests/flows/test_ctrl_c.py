"""A Ctrl-C in a direct call, whose cleanup raises another error."""

import sys

import pytest

from holon_actors import flow, flows

RECOVERIES = {
    "retry": lambda pay, other: flow(pay).retry(2, delay=0),
    "fallback": flows.fallback,
    "on_error": lambda pay, other: flow(pay, on_error=other),
    "result": lambda pay, other: flow(pay).result() | other,
}


@pytest.mark.parametrize("recovery", RECOVERIES)
def test_nothing_starts_after_a_rollback_has_replaced_the_interrupt(recovery):
    calls = []

    def pay(amount):
        calls.append("pay")
        try:
            raise KeyboardInterrupt
        finally:
            raise ConnectionError

    with pytest.raises(ConnectionError):
        RECOVERIES[recovery](pay, lambda _: calls.append("other"))(5)
    assert calls == ["pay"]


def test_the_cleanup_after_an_interrupt_still_recovers():
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        assert flows.fallback(lambda text: int(text), len)("tea") == 3


def test_the_cleanup_after_an_interrupt_that_became_an_exit_still_recovers():
    def main():
        try:
            raise KeyboardInterrupt
        except KeyboardInterrupt:
            sys.exit(130)

    try:
        main()
    except SystemExit:
        assert flows.fallback(lambda text: int(text), len)("tea") == 3


def test_a_function_may_turn_an_interrupt_into_an_error():
    def ask(question):
        try:
            raise KeyboardInterrupt
        except KeyboardInterrupt:
            raise EOFError from None

    assert flows.fallback(ask, len)("tea") == 3
