from __future__ import annotations

import py_compile
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from holon_actors.flows import load_flow

FLOW = "from holon_actors import flow\n{}\n@flow\ndef look() -> str:\n    return {}\n"


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def test_a_neighbour_may_be_there_as_bytecode_alone(tmp_path: Path) -> None:
    write(tmp_path, {"kiln/main.py": FLOW.format("import legacy", "legacy.NAME")})
    write(tmp_path, {"legacy.py": "NAME = 'compiled'\n"})
    py_compile.compile(str(tmp_path / "legacy.py"), cfile=str(tmp_path / "kiln/legacy.pyc"))
    assert load_flow(str(tmp_path / "kiln/main.py"))() == "compiled"


def test_folders_without_init_are_packages_for_their_neighbours(tmp_path: Path) -> None:
    look = FLOW.format("import parts.inner.bolt as bolt", "bolt.NAME + bolt.__name__")
    write(tmp_path, {"forge/main.py": look, "forge/parts/inner/bolt.py": "NAME = 'M8 '\n"})
    assert load_flow(str(tmp_path / "forge/main.py"))() == "M8 forge.parts.inner.bolt"


def test_a_name_goes_to_the_module_that_sys_path_leads_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"a/quill/main.py": FLOW.format("", "'a'"), "b/quill/__init__.py": "NIB = 1\n"})
    look = load_flow(str(tmp_path / "a/quill/main.py"))
    monkeypatch.delitem(sys.modules, "quill")
    monkeypatch.syspath_prepend(tmp_path / "b")
    assert import_module("quill").NIB == 1
    assert load_flow(str(tmp_path / "a/quill/main.py")) is look


def test_a_place_that_is_gone_is_a_missing_module(tmp_path: Path) -> None:
    write(tmp_path, {"attic/main.py": FLOW.format("", "'here'")})
    look = load_flow(str(tmp_path / "attic/main.py"))
    (tmp_path / "attic/main.py").unlink()
    del sys.modules[look.__module__]
    with pytest.raises(ModuleNotFoundError, match=look.__module__):
        import_module(look.__module__)


@pytest.mark.system
def test_other_programs_import_nothing_of_this(tmp_path: Path) -> None:
    code = "import sys, holon_actors; holon_actors.flow(len); print(*sys.modules, *sys.meta_path)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert "from_file" not in done.stdout
