"""The private function of pydantic-ai that `integrations/pydantic_ai/clock.py` calls."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
from datetime import UTC, datetime
from pydantic_ai import UserPromptPart
from pydantic_ai._utils import override_now_utc

fixed = datetime(2001, 2, 3, tzinfo=UTC)
with override_now_utc(lambda: fixed):
    assert UserPromptPart("Hello").timestamp == fixed
assert UserPromptPart("Hello").timestamp > fixed
"""


@pytest.mark.system  # It runs in a process of its own, as the library changes global state.
def test_the_clock_that_stamps_messages_can_be_replaced() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)
