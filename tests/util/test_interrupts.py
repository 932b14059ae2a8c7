"""A Ctrl-C of the user is told from a KeyboardInterrupt that code has raised."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator

import pytest

from holon_actors.util.interrupts import is_from_user


@pytest.fixture(autouse=True)
def _default_handler() -> Iterator[None]:
    """Tests in the background ignore SIGINT."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def caught(action: Callable[[], object]) -> KeyboardInterrupt:
    with pytest.raises(KeyboardInterrupt) as found:
        action()
    return found.value


def interrupted() -> None:
    signal.raise_signal(signal.SIGINT)
    for _ in range(1000):
        pass


def test_a_signal_is_from_the_user() -> None:
    assert is_from_user(caught(interrupted))


def test_a_raise_statement_is_not() -> None:
    def raises() -> None:
        raise KeyboardInterrupt

    assert not is_from_user(caught(raises))
    assert not is_from_user(KeyboardInterrupt())
    assert not is_from_user(SystemExit())


def test_a_signal_that_code_has_caught_and_raised_again_is_from_the_user() -> None:
    def again() -> None:
        try:
            interrupted()
        except KeyboardInterrupt:
            raise

    assert is_from_user(caught(again))


def test_the_second_signal_that_asyncio_handles_is_from_the_user() -> None:
    found: list[bool] = []

    async def main() -> None:
        try:
            interrupted()
            interrupted()
        except KeyboardInterrupt as error:
            found.append(is_from_user(error))

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(main())
    assert found == [True]


def test_a_signal_handler_of_the_program_counts_too() -> None:
    def handler(number: int, stack: object) -> None:
        raise KeyboardInterrupt

    signal.signal(signal.SIGINT, handler)
    assert is_from_user(caught(interrupted))
