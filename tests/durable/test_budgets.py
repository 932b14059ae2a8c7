"""A step of a durable function makes no more Python calls than it does today."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors import DurableEngine, flow
from tests.actors.kernel.test_call_budgets import ROUNDS, count_calls_of_holon
from tests.actors.kit import virtual

ROOT = Path(__file__).parents[2]


@flow
async def echo(number: int) -> int:
    return number


@flow
async def echo_later(number: int) -> int:
    return await asyncio.sleep(0, number)


@flow(max_concurrency=2)
async def echo_within_limit(number: int) -> int:
    return number


STEPS = {step.meta.name: step for step in (echo, echo_later, echo_within_limit)}
BUDGETS = {"echo": 318, "echo_later": 388, "echo_within_limit": 499}


@flow(durable=True)
async def repeat(name: str, count: int) -> None:
    for number in range(count):
        await STEPS[name](number)


@virtual
async def print_calls_of_steps():
    """In virtual time no poll counts."""
    async with DurableEngine(":memory:", [repeat]) as engine:
        for name in STEPS:
            await engine.execute(repeat, {"name": name, "count": 1})
            job = engine.execute(repeat, {"name": name, "count": ROUNDS})
            print(name, await count_calls_of_holon(job))  # noqa: T201


@pytest.mark.system
def test_a_step_keeps_to_its_budget_of_calls():
    """In this process, each step would pass the integrations that earlier tests have loaded."""
    program = f"import {__name__} as budgets; budgets.print_calls_of_steps()"
    output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
    calls = {name: float(count) for name, count in map(str.split, output.splitlines())}
    for name, budget in BUDGETS.items():
        assert calls[name] <= budget, name
