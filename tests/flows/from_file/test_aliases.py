from __future__ import annotations

import sys
from pathlib import Path

from holon_actors.flows import load_flow

BOX = """
from dataclasses import dataclass
from holon_actors import flow

@dataclass
class Box:
    size: int

@flow
def boxed(size: int) -> Box:
    return Box(size)
"""


def test_aliases_end_with_the_loading(tmp_path: Path) -> None:
    (tmp_path / "plugin_of_test.py").write_text("")
    flow = BOX + "\nimport importlib\nplugin = importlib.import_module('plugin_of_test')\n"
    (tmp_path / "main.py").write_text(flow)
    boxed = load_flow(str(tmp_path / "main.py"))
    own = sys.modules[boxed.__module__].plugin.__name__
    assert own.endswith(".plugin_of_test")
    assert own in sys.modules
    assert "plugin_of_test" not in sys.modules


def test_modules_in_packages_have_aliases_too(tmp_path: Path) -> None:
    for folder in (tmp_path / "north", tmp_path / "south"):
        (folder / "tools_of_test").mkdir(parents=True)
        (folder / "tools_of_test/__init__.py").write_text("")
        (folder / "tools_of_test/place.py").write_text(f"NAME = {folder.name!r}")
        flow = BOX + "\nimport importlib\nplace = importlib.import_module('tools_of_test.place')\n"
        (folder / "main.py").write_text(flow)
        module = sys.modules[load_flow(str(folder / "main.py")).__module__]
        assert folder.name == module.place.NAME
        assert "tools_of_test.place" not in sys.modules
