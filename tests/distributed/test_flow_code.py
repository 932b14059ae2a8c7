"""The code of flows, for clusters that have only Holon itself."""

from __future__ import annotations

from pathlib import Path

from holon_actors.distributed.backends.flow_code import FlowCode, load_flow
from holon_actors.flows import load_flow as load_file


def double(number: int) -> int:
    return 2 * number


def test_a_flow_can_be_sent_after_another_flow_file_was_deleted(tmp_path: Path) -> None:
    other = tmp_path / "deleted_since.py"
    other.write_text(
        "from holon_actors import flow\n\n@flow\ndef same(x: int) -> int:\n    return x\n"
    )
    load_file(f"{other}:same")
    other.unlink()
    assert load_flow(FlowCode.of(double).packed).meta.name == "double"
