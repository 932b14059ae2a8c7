"""The shrunk programs of faults that have been mended. Each file in `found/` is named for one."""

from pathlib import Path

import pytest

from tests.stored.generated import verdicts
from tests.stored.generated.programs import Program

FILES = sorted(Path(__file__).with_name("found").glob("*.json"))


@pytest.mark.slow
@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_the_program_of_a_past_fault_passes(path):
    verdict = verdicts.judge(Program.from_json(path.read_text()))
    assert not verdict.problems, verdicts.explain(verdict)
