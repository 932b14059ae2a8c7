"""Which calls are in handlers. That depends on the bytecode, and so on the version of Python."""

import logging

import pytest

from holon_actors.durable import DurableEngine
from holon_actors.durable.host import job_runner
from tests.durable.handler_table import wrong_depths
from tests.testing.kit import PYTHONS, interpreter, output

PROGRAM = """
from holon_actors.testing import explore
from tests.durable.handler_table import wrong_depths
from tests.durable.simulation.stopping import random_stops

explore(random_stops, seeds=20, shrink_s=0, check_determinism=False)
print(wrong_depths())
"""


def test_the_depth_of_each_call_is_that_of_the_table():
    assert wrong_depths() == []


@pytest.mark.full
@pytest.mark.system
@pytest.mark.parametrize("version", PYTHONS)
def test_the_table_and_random_compensations_hold_on_each_python(version):
    assert output(interpreter(version, needs="holon_actors.testing"), PROGRAM) == "[]\n"


async def test_an_engine_warns_if_it_cannot_find_handlers(monkeypatch, caplog):
    monkeypatch.setattr(job_runner, "can_find_cleanup", lambda: False)
    async with DurableEngine(":memory:", [abs]):
        (warning,) = [each for each in caplog.records if each.levelno == logging.WARNING]
    assert "flows.shield" in warning.getMessage()
