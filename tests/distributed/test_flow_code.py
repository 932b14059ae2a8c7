"""The code of flows, for clusters that have only Holon itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from holon_actors.distributed.backends.flow_code import FlowCode, load_flow
from holon_actors.distributed.packed import unpack
from holon_actors.flows import FlowLoadError
from holon_actors.flows import load_flow as load_file

SOURCE = "from holon_actors import flow\n\n@flow\ndef city() -> str:\n    return 'Köln'\n"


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


def sources_in(code: FlowCode) -> list[str]:
    return [source for _name, _path, source in unpack(code.packed)[1]]


def test_other_flow_files_are_not_sent_along_and_need_not_be_readable(tmp_path: Path) -> None:
    (tmp_path / "unrelated.py").write_text(SOURCE, "utf-8")
    (tmp_path / "unreadable.py").write_text(SOURCE, "utf-16")
    load_file(str(tmp_path / "unrelated.py"))
    with pytest.raises(FlowLoadError):
        load_file(str(tmp_path / "unreadable.py"))
    assert sources_in(FlowCode.of(double)) == []


@pytest.mark.parametrize(
    ("head", "encoding"), [("", "utf-8-sig"), ("# coding: latin-1\n", "latin-1")]
)
def test_a_flow_file_is_sent_as_python_reads_it(tmp_path: Path, head: str, encoding: str) -> None:
    file = tmp_path / "encoded.py"
    file.write_text(head + SOURCE, encoding)
    assert sources_in(FlowCode.of(load_file(str(file)))) == [head + SOURCE]
