"""Flow files in projects whose packages are in a directory such as `src`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from holon_transports.codec.registry import REGISTRY

from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.flows import load_flow
from tests.flows.from_file.test_naming import flow_file, write

REPOSITORY = Path(__file__).parents[3]
PROJECT = {"pyproject.toml": ""}
DECLARED = {"pyproject.toml": "[tool.setuptools.packages.find]\nwhere = ['code']\n"}
LAYOUTS = [
    ("src/kiln/fire.py", {"src/kiln/__init__.py": ""}, "kiln.fire"),
    ("lib/kiln/hot/fire.py", {"lib/kiln/__init__.py": ""} | PROJECT, "kiln.hot.fire"),
    ("python/clay/kiln/fire.py", {"python/clay/kiln/__init__.py": ""} | PROJECT, "clay.kiln.fire"),
    ("src/kiln/lib/fire.py", PROJECT, "kiln.lib.fire"),
    ("code/clay/kiln/fire.py", DECLARED, "clay.kiln.fire"),
    ("src/fire.py", PROJECT, "fire"),
    ("src/kiln/fire.py", {"src/__init__.py": "", "src/kiln/__init__.py": ""}, "src.kiln.fire"),
    ("src/app/fire.py", {"src/app/pyproject.toml": "", "src/app/__init__.py": ""}, "app.fire"),
]
CLASSES = """
from holon_actors import message, register_error

@message
class Pot:
    size: int

@register_error
class Cracked(Exception):
    pass
"""


@pytest.mark.parametrize("where", ["project", "beside the file", "elsewhere"])
@pytest.mark.parametrize(("file", "others", "name"), LAYOUTS)
def test_the_name_does_not_depend_on_the_current_directory(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    where: str,
    file: str,
    others: dict[str, str],
    name: str,
) -> None:
    project = write(tmp_path / "project", others | {file: flow_file()})
    here = {"project": project, "beside the file": (project / file).parent}.get(where, REPOSITORY)
    monkeypatch.chdir(here)
    monkeypatch.syspath_prepend(here)
    before = set(sys.modules)
    try:
        assert load_flow(str(project / file))() == name
    finally:
        for each in sys.modules.keys() - before:
            if each.startswith(("src", "app")):
                del sys.modules[each]


def test_classes_are_found_by_the_name_that_they_were_stored_under(tmp_path: Path) -> None:
    files = {"code/glaze/__init__.py": "", "code/glaze/fire.py": flow_file(CLASSES)}
    load_flow(str(write(tmp_path, DECLARED | files) / "code/glaze/fire.py"))
    module = sys.modules["glaze.fire"]
    for former in ("code.glaze.fire", "src.glaze.fire"):
        assert REGISTRY.find(f"{former}.Pot") is module.Pot
        name = f"{former}.Cracked"
        assert type(rebuild([name, name, "", [], {}, ""])) is module.Cracked
    assert REGISTRY.find("other.glaze.fire.Pot") is None


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("isolation", ["inline", "process"])
@pytest.mark.parametrize(
    ("root", "path"), [("src", ""), ("src", "src"), ("src", "site-packages"), ("any", "")]
)
def test_a_command_loads_each_module_once_however_it_is_imported(
    tmp_path: Path, root: str, path: str, isolation: str
) -> None:
    fire = f"""
from holon_actors import flow
from kiln import heat as absolute
from . import heat as relative
import {root}.kiln.heat as through_root

@flow
def who() -> str:
    assert absolute is relative is through_root
    return f"{{__name__}} {{relative.__name__}}"
"""
    files = {"kiln/__init__.py": "", "kiln/heat.py": "", "kiln/fire.py": fire}
    write(tmp_path / root, files)
    write(tmp_path / "site-packages", files | {"kiln/fire.py": "raise SystemExit"})
    entries = [REPOSITORY, REPOSITORY / "transports", tmp_path / path]
    command = ["run", f"{root}/kiln/fire.py", "--isolation", isolation]
    done = subprocess.run(
        [sys.executable, "-m", "holon_actors", *command],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, entries))},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout.strip().strip('"') == "kiln.fire kiln.heat", done.stderr
