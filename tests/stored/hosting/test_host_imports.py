"""A host of stored actors starts quickly, because it loads only what it uses."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

PAGE = Path(__file__).parents[3] / "docs/stored-details.md"
# Imports are nearly all of the time of a start. Make a new one late before you raise this number.
MODULES_MAX = 480
UNUSED = (
    "pydantic",
    "holon_actors.actors.cluster.membership",
    "holon_actors.actors.kernel.pools",
    "holon_actors.durable.client",
    "holon_actors.flows.combinators",
    "holon_actors.persistence.codec.inputs",
    "holon_actors.persistence.rows.job_rows",
    "holon_actors.persistence.submits",
    "holon_actors.runtime",
)


def test_a_host_on_an_actor_system_loads_no_engine_no_jobs_and_no_membership(tmp_path):
    (program,) = re.findall(
        r"save as accounts.py -->\n```python\n(.*?)```", PAGE.read_text(), re.DOTALL
    )
    command = [sys.executable, "-c", program + "import sys; print(*sys.modules)"]

    balance, *modules = subprocess.check_output(command, cwd=tmp_path, text=True).split()

    assert balance == "5"
    assert set(UNUSED).intersection(modules) == set()
    assert sum(module.startswith("holon_") for module in modules) <= MODULES_MAX
