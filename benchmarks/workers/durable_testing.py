"""What the tests of an application cost, as the median of as many runs as the size says.

test-engine: seconds to open a `TestEngine`, run a job with three steps and a wait of three days,
and close the engine.

pytest-plugin: seconds in which a new pytest imports and registers the plugin, with cached bytecode.
"""

import os
import subprocess
import sys
from statistics import median
from time import perf_counter

from benchmarks.workers._serve import serve, warm_up_size
from holon_actors import flow, flows
from holon_actors.testing import TestEngine

LOAD_PLUGIN = """
import time, pytest
plugins = pytest.PytestPluginManager()
started = time.perf_counter()
plugins.import_plugin("holon_actors.pytest_plugin")
print(time.perf_counter() - started)
"""


@flow
def increment(number: int) -> int:
    return number + 1


JOB = flow(increment | increment | flows.sleep("3d") | increment, name="job")


def _run() -> float:
    started = perf_counter()
    with TestEngine([JOB]) as engine:
        assert engine.execute(JOB, 0) == len(engine.steps) == 3
    return perf_counter() - started


def three_steps(runs: int) -> float:
    """Seconds for one test."""
    for _ in range(warm_up_size(runs)):
        _run()
    return median(_run() for _ in range(runs))


def plugin_start(runs: int) -> float:
    """Seconds for one start."""
    command = [sys.executable, "-c", LOAD_PLUGIN]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}
    return median(float(subprocess.check_output(command, env=environment)) for _ in range(runs))


if __name__ == "__main__":
    serve({"test-engine": three_steps, "pytest-plugin": plugin_start})
