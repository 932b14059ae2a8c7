"""A test may expect a refusal by another name than that of its class."""

from __future__ import annotations

import time
from contextlib import suppress

import pytest

from holon_actors.testing import RealWorldRefused, Simulation

EXPECTED = (KeyError, RealWorldRefused)


def test_a_refusal_may_be_expected_through_a_constant() -> None:
    async def scenario(sim: Simulation) -> None:
        with pytest.raises(EXPECTED):
            time.sleep(1)  # noqa: ASYNC251

    Simulation().run(scenario)


@pytest.mark.parametrize("kind", [RealWorldRefused])
def test_a_refusal_may_be_expected_through_a_parameter(kind: type[BaseException]) -> None:
    async def scenario(sim: Simulation) -> None:
        with pytest.raises(kind):
            time.sleep(1)  # noqa: ASYNC251

    Simulation().run(scenario)


@pytest.mark.parametrize("kind", [BaseException])
def test_a_parameter_that_catches_everything_expects_no_refusal(kind: type[BaseException]) -> None:
    async def scenario(sim: Simulation) -> None:
        with suppress(kind):
            time.sleep(1)  # noqa: ASYNC251

    with pytest.raises(RealWorldRefused):
        Simulation().run(scenario)


def test_a_refusal_may_be_expected_through_a_keyword_parameter_beside_another() -> None:
    def check(*, kind: type[BaseException], text: str) -> None:
        with pytest.raises(kind, match=text):
            time.sleep(1)

    async def scenario(sim: Simulation) -> None:
        check(kind=EXPECTED[1], text="sleep")

    Simulation().run(scenario)
