"""mypy accepts the handles of a coordinator and of a store for the same protocols."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.type_check import type_check

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]


@pytest.mark.full
def test_all_handles_satisfy_their_protocol() -> None:
    pytest.importorskip("mypy")
    done = type_check(Path(__file__).with_name("samples_of_handles.py"))
    assert done.returncode == 0, done.stdout + done.stderr
