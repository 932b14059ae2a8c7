"""The code of flows, for clusters that have only Holon itself."""

from __future__ import annotations

import importlib
import pickle
import sys
import zlib
from pathlib import Path
from types import ModuleType

import click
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
    assert load_flow(FlowCode.of(double).packed).flow.meta.name == "double"


def files_in(code: FlowCode, directory: Path) -> dict[str, bytes]:
    """Return the files below a directory that are sent, by their relative paths."""
    sources = pickle.loads(zlib.decompress(unpack(code.packed)[1]))
    paths = {Path(each.root, each.file): each.text for each in sources if each.text is not None}
    return {
        str(path.relative_to(directory)): text
        for path, text in paths.items()
        if path.is_relative_to(directory)
    }


def test_other_flow_files_are_not_sent_along_and_need_not_be_readable(tmp_path: Path) -> None:
    (tmp_path / "unrelated.py").write_text(SOURCE, "utf-8")
    (tmp_path / "unreadable.py").write_text(SOURCE, "utf-16")
    load_file(str(tmp_path / "unrelated.py"))
    with pytest.raises(FlowLoadError):
        load_file(str(tmp_path / "unreadable.py"))
    assert files_in(FlowCode.of(double), tmp_path) == {}


@pytest.mark.parametrize(
    ("head", "encoding"), [("", "utf-8-sig"), ("# coding: latin-1\n", "latin-1")]
)
def test_a_flow_file_is_sent_as_python_reads_it(tmp_path: Path, head: str, encoding: str) -> None:
    file = tmp_path / "encoded.py"
    file.write_text(head + SOURCE, encoding)
    assert files_in(FlowCode.of(load_file(str(file))), tmp_path) == {file.name: file.read_bytes()}


def test_the_modules_that_a_flow_may_import_are_sent_and_no_others(tmp_path: Path) -> None:
    files = {
        "main.py": f"import json, click, rates\n{SOURCE}\ndef later():\n    from kit import saw\n",
        "rates.py": "from importlib import import_module\nimport_module('plugin')\n",
        "plugin.py": "",
        "kit/__init__.py": "",
        "kit/saw.py": "from .blade import *\n",
        "kit/blade.py": "",
    }
    (tmp_path / "kit").mkdir()
    for name, text in {**files, "passwords.py": "", "kit/unused.py": ""}.items():
        (tmp_path / name).write_text(text)
    code = FlowCode.of(load_file(str(tmp_path / "main.py")))
    assert files_in(code, tmp_path).keys() == files.keys()
    assert files_in(code, Path(click.__file__).parent) == {}


def test_an_edit_is_sent_once_the_program_has_reloaded_the_module(tmp_path: Path) -> None:
    file = tmp_path / "edited.py"
    file.write_text(SOURCE)
    served = load_file(str(file))
    before = files_in(FlowCode.of(served), tmp_path)
    file.write_text(SOURCE.replace("Köln", "Aachen"))
    assert files_in(FlowCode.of(served), tmp_path) == before
    module = importlib.reload(sys.modules[served.__module__])
    assert b"Aachen" in files_in(FlowCode.of(module.city), tmp_path)["edited.py"]


@pytest.mark.parametrize("has_autoreload", [True, False])
def test_an_edit_is_sent_with_autoreload_and_gets_one_warning_without(
    tmp_path, monkeypatch, caplog, has_autoreload
):
    if has_autoreload:
        monkeypatch.setitem(sys.modules, "IPython.extensions.autoreload", ModuleType("autoreload"))
    file = tmp_path / f"notebook_{has_autoreload}.py"
    file.write_text(SOURCE)
    served = load_file(str(file))
    FlowCode.of(served)
    file.write_text(SOURCE.replace("Köln", "Aachen"))
    for _ in range(2):
        assert (b"Aachen" in files_in(FlowCode.of(served), tmp_path)[file.name]) == has_autoreload
    assert caplog.text.count(f"{file.name} was edited") == (0 if has_autoreload else 1)
