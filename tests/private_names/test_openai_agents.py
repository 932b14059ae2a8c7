"""A handoff of openai-agents still names its target in `_agent_ref`."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

PROGRAM = "import agents; a = agents.Agent('a'); assert agents.handoff(a)._agent_ref() is a"


@pytest.mark.system
@pytest.mark.full
@pytest.mark.skipif(find_spec("agents") is None, reason="openai-agents is not installed")
def test_a_handoff_has_a_reference_to_its_target():
    # Importing the library changes global state, so it gets a process of its own.
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)
