from __future__ import annotations

import subprocess
import sys
from importlib import import_module, reload
from pathlib import Path

import pytest

from holon_actors.flows import FlowImportError, load_flow

HEAD = "from holon_actors import flow\n"
WHERE = f"{HEAD}{{}}\n@flow\ndef where() -> str:\n    {{}}\n"


def write(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    return folder


def where(folder: Path) -> str:
    found: str = load_flow(str(folder / "main.py"))()
    return found


@pytest.mark.parametrize(
    ("on_top", "within"),
    [
        ("from spot import NAME", "return NAME"),
        ("from spot import *", "return NAME"),
        ("import sys, spot", "return spot.NAME"),
        ("import spot as here", "return here.NAME"),
        ("", "from spot import NAME; return NAME"),
        ("", "import spot; return spot.NAME"),
        ("from far import spot", "return spot.NAME"),
        ("import far.spot", "return far.spot.NAME"),
        ("import far.spot as spot, far", "return spot.NAME + far.__doc__"),
        ("from importlib import import_module\nspot = import_module('spot')", "return spot.NAME"),
        ("spot = __import__('spot')", "return spot.NAME"),
    ],
)
def test_each_file_gets_its_own_neighbours(tmp_path: Path, on_top: str, within: str) -> None:
    loaded = set(sys.modules)
    for side in ("north", "south"):
        spot = f"NAME = {side!r}\n"
        flow = WHERE.format(on_top, within)
        files = {"main.py": flow, "spot.py": spot, "far/__init__.py": "''", "far/spot.py": spot}
        write(tmp_path / side, files)
    flows = [load_flow(str(tmp_path / side / "main.py")) for side in ("north", "south")]
    assert [flow() for flow in flows] == ["north", "south"]
    assert not {"spot", "far", "main"} & (set(sys.modules) - loaded)
    assert str(tmp_path / "north") not in sys.path


def test_neighbours_of_neighbours_are_their_own_too(tmp_path: Path) -> None:
    for side in ("east", "west"):
        files = {"main.py": WHERE.format("from near import name", "return name()")}
        files |= {"near.py": "def name():\n    import further\n    return further.NAME\n"}
        write(tmp_path / side, files | {"further.py": f"NAME = {side!r}\n"})
    assert [where(tmp_path / side) for side in ("east", "west")] == ["east", "west"]


def test_neighbours_may_import_each_other(tmp_path: Path) -> None:
    files = {"main.py": WHERE.format("import yin", "return yin.yang.NAME")}
    files |= {"yin.py": "import yang\n", "yang.py": "import yin\nNAME = yin.__name__\n"}
    assert where(write(tmp_path / "circle", files)) == "circle.yin"


def test_a_neighbour_wins_over_the_current_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"tariff.py": "NAME = 'here'\n", "late/tariff.py": "NAME = 'beside'\n"})
    write(tmp_path, {"late/main.py": WHERE.format("", "from tariff import NAME; return NAME")})
    write(tmp_path, {"late/pack/__init__.py": "", "late/pack/tariff.py": "NAME = 'in pack'\n"})
    write(tmp_path, {"late/pack/main.py": WHERE.format("", "import tariff; return tariff.NAME")})
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    assert where(tmp_path / "late") == "beside"
    assert where(tmp_path / "late/pack") == "beside"  # as `python -m pack.main` finds it
    (tmp_path / "late/tariff.py").unlink()
    (tmp_path / "late/pack/main.py").rename(tmp_path / "late/pack/again.py")
    assert load_flow("late/pack/again.py")() == "in pack"
    import tariff  # type: ignore[import-not-found]

    assert tariff.NAME == "here"
    del sys.modules["tariff"]


def test_a_neighbour_hides_a_standard_module_from_its_folder_alone(tmp_path: Path) -> None:
    flow = WHERE.format("import chunk_user_of_test, sndhdr", "return sndhdr.NAME")
    files = {"main.py": flow, "sndhdr.py": "NAME = 'mine'\n", "chunk_user_of_test.py": ""}
    assert where(write(tmp_path, files)) == "mine"
    assert "sndhdr" not in sys.modules


def test_a_neighbour_cannot_hide_what_holon_needs(tmp_path: Path) -> None:
    flow = WHERE.format("from types import SimpleNamespace", "return SimpleNamespace.__name__")
    assert where(write(tmp_path, {"main.py": flow, "types.py": ""})) == "SimpleNamespace"


def test_another_copy_of_holon_is_no_neighbour(tmp_path: Path) -> None:
    files = {"main.py": WHERE.format("", "return 'here'"), "holon_actors/__init__.py": ""}
    assert where(write(tmp_path / "checkout", files)) == "here"


def test_modules_of_a_package_do_not_hide_what_is_installed(tmp_path: Path) -> None:
    flow = WHERE.format("import psutil, loose", "return psutil.__name__ + loose.__name__")
    files = {"__init__.py": "", "main.py": flow, "psutil.py": "", "loose.py": ""}
    assert where(write(tmp_path / "quay", files)) == "psutilquay.loose"


def test_a_file_with_the_name_of_an_installed_package_can_import_it(tmp_path: Path) -> None:
    flow = WHERE.format("import psutil", "return psutil.__name__")
    write(tmp_path, {"psutil.py": flow, "msgpack/data.txt": ""})
    assert load_flow(str(tmp_path / "psutil.py"))() == "psutil"


def test_a_changed_file_can_be_reloaded(tmp_path: Path) -> None:
    write(tmp_path, {"main.py": WHERE.format("import tide", "return tide.NAME")})
    write(tmp_path, {"tide.py": "NAME = 'low'\n"})
    before = load_flow(str(tmp_path / "main.py"))
    module = import_module(before.__module__)
    (tmp_path / "tide.py").write_text("NAME = 'higher'\n")
    reload(module.tide)
    assert before() == "higher"
    write(tmp_path, {"main.py": WHERE.format("import tide", "return 'new ' + tide.NAME")})
    assert reload(module).where() == "new higher"


def test_a_mended_file_can_be_loaded(tmp_path: Path) -> None:
    write(tmp_path, {"main.py": WHERE.format("import wharf", "return wharf.NAME")})
    with pytest.raises(FlowImportError, match="line 2: ModuleNotFoundError"):
        where(tmp_path)
    write(tmp_path, {"wharf.py": "NAME = 1 / 0\n"})
    with pytest.raises(FlowImportError, match=r"line 2: ZeroDivision.* \(.*wharf.py, line 1\)"):
        where(tmp_path)
    write(tmp_path, {"wharf.py": "NAME = 'mended'\n"})
    assert where(tmp_path) == "mended"


@pytest.mark.system
def test_holon_needs_the_modules_that_it_keeps(tmp_path: Path) -> None:
    from holon_actors.flows.from_file.neighbours import _ALWAYS_STANDARD

    code = "import sys, holon_actors; holon_actors.flow(len); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    unused = _ALWAYS_STANDARD - set(sys.builtin_module_names) - set(done.stdout.split())
    assert unused <= ({"copy", "weakref"} if sys.version_info >= (3, 15) else set())  # lazy there
