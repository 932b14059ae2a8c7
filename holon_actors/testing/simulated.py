"""`simulated`, a decorator for pytest tests that run under many seeds.

    @simulated(seeds=200)
    async def test_money_is_kept(sim):
        ...

`HOLON_SIM_SEEDS=5000 pytest` tries more seeds, `HOLON_SIM_SEED=7 pytest` repeats a single seed.
"""

import functools
import inspect
import os
import shlex
import warnings
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeAlias, overload

from holon_actors.errors import ConfigError
from holon_actors.testing.explore import explore
from holon_actors.testing.simulation import Simulation
from holon_actors.util.annotations import signature_of

__all__ = ["simulated"]

AsyncTest: TypeAlias = Callable[..., Awaitable[Any]]
Test: TypeAlias = Callable[..., None]

_SEEDS = "HOLON_SIM_SEEDS"
_SEED = "HOLON_SIM_SEED"


@overload
def simulated(function: AsyncTest, /) -> Test: ...
@overload
def simulated(*, seeds: int = 200, **options: Any) -> Callable[[AsyncTest], Test]: ...
def simulated(
    function: AsyncTest | None = None, /, *, seeds: int = 200, **options: Any
) -> Test | Callable[[AsyncTest], Test]:
    """Turn `async def test(sim, ...)` into a pytest test that runs it under `seeds` seeds, 200 by
    default.

    `options` are those of `explore`. The parameters other than `sim` are fixtures or parameters of
    pytest. The environment variable `HOLON_SIM_SEEDS` replaces the number of seeds,
    `HOLON_SIM_SEED` selects a single seed.

    Raises `ConfigError` if the function has no parameter `sim`. The test raises
    `SimulationFailure`.
    """

    def decorate(scenario: AsyncTest) -> Test:
        signature = signature_of(scenario)
        if "sim" not in signature.parameters:
            raise ConfigError(f"{scenario.__qualname__} needs a parameter named sim")
        position = list(signature.parameters).index("sim")
        is_positional = signature.parameters["sim"].kind is not inspect.Parameter.KEYWORD_ONLY

        @functools.wraps(scenario)
        def test(*args: Any, **kwargs: Any) -> None:
            async def run(sim: Simulation) -> None:
                # Hypothesis passes its values by position, as if there were no parameter `sim`.
                if is_positional and len(args) > position:
                    await scenario(*args[:position], sim, *args[position:], **kwargs)
                else:
                    await scenario(*args, sim=sim, **kwargs)

            # The line that repeats a run has to name a function that takes a simulation.
            run.__name__ = f"{scenario.__name__}.__wrapped__"
            chosen = _seeds(seeds)
            # Exhaustive runs share one seed, so a failure is repeated by the number of runs.
            is_counted = options.get("strategy") == "exhaustive" and isinstance(chosen, int)
            setting = f"{_SEEDS}={chosen}" if is_counted else f"{_SEED}={{seed}}"
            exploration = explore(run, chosen, again=_again(scenario, setting), **options)
            if is_counted and not exploration.complete:
                problem = f"{exploration.runs} runs have not covered all orders: raise `seeds`"
                warnings.warn(f"{scenario.__name__}: {problem}", stacklevel=2)

        # pytest reads the signature, and would take `sim` for a fixture.
        fixtures = [parameter for name, parameter in signature.parameters.items() if name != "sim"]
        test.__signature__ = signature.replace(parameters=fixtures)  # type: ignore[attr-defined]
        return test

    return decorate if function is None else decorate(function)


def _seeds(asked: int) -> int | list[int]:
    """Return the seeds to run: what the environment selects, or else the number `asked`."""
    one = os.environ.get(_SEED)
    many = os.environ.get(_SEEDS)
    try:
        return [int(one)] if one else int(many or asked)
    except ValueError:
        raise ConfigError(f"{_SEED}={one!r}, {_SEEDS}={many!r}: expected integers") from None


def _again(scenario: AsyncTest, setting: str) -> str:
    """Return the command that repeats this test from the working directory, with `setting`."""
    hash_seed = os.environ.get("PYTHONHASHSEED")
    if hash_seed:
        setting = f"PYTHONHASHSEED={hash_seed} {setting}"
    file, _, name = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0].partition("::")
    if not name:
        return f"{setting} pytest -k {scenario.__name__}"
    # The file is relative to the root directory of pytest, which need not be the working directory.
    roots = (Path(), *Path(inspect.getfile(inspect.unwrap(scenario))).parents)
    path = next((root / file for root in roots if (root / file).is_file()), file)
    # A "{seed}" in the test's id must not be replaced. The shell removes the empty quotes again.
    test = shlex.quote(f"{path}::{name}").replace("{seed}", "{''seed}")
    return f"{setting} pytest {test}"
