from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors.flows import load_flow
from holon_actors.flows.from_file import name_module, root_of

WHO = "from holon_actors import flow\n{more}\n@flow\ndef who() -> str:\n    return __name__\n"


def write(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    return folder


def flow_file(more: str = "") -> str:
    return WHO.format(more=more)


def test_a_file_in_a_package_has_the_name_that_an_import_gives_it(tmp_path: Path) -> None:
    flow = flow_file("from .rates import RATE\nfrom . import rates\n")
    write(tmp_path, {"deli/__init__.py": "", "deli/till.py": flow, "deli/rates.py": "RATE = 10\n"})
    who = load_flow(str(tmp_path / "deli/till.py"))
    assert who() == "deli.till"
    assert sys.modules["deli.till"].rates is sys.modules["deli.rates"]


def test_relative_imports_reach_the_packages_above(tmp_path: Path) -> None:
    flow = flow_file("from .. import clock\nfrom ..clock import NOW\n")
    files = {"tower/__init__.py": "", "tower/clock.py": "NOW = 12\n"}
    write(tmp_path, files | {"tower/deep/__init__.py": "", "tower/deep/main.py": flow})
    assert load_flow(str(tmp_path / "tower/deep/main.py"))() == "tower.deep.main"
    assert sys.modules["tower.deep.main"].clock.NOW == 12


def test_a_relative_import_tells_that_folders_without_init_are_packages(tmp_path: Path) -> None:
    flow = flow_file("from ..clock import NOW\n")
    write(tmp_path, {"spire/clock.py": "NOW = 1\n", "spire/deep/main.py": flow})
    assert load_flow(str(tmp_path / "spire/deep/main.py"))() == "spire.deep.main"
    assert root_of(tmp_path / "spire/deep/main.py") == tmp_path
    assert root_of(tmp_path / "spire/clock.py") == tmp_path / "spire"
    write(tmp_path, {"spire/text.py": "'up\\\nfrom ... to ...'\n"})
    assert root_of(tmp_path / "spire/text.py") == tmp_path / "spire"


def test_a_module_that_was_imported_is_not_loaded_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"depot/__init__.py": "", "depot/main.py": flow_file(), "lorry.py": ""})
    monkeypatch.syspath_prepend(tmp_path)
    import depot.main  # type: ignore[import-not-found]

    assert load_flow(str(tmp_path / "depot/main.py")) is depot.main.who
    assert load_flow("depot.main") is depot.main.who


def test_a_loaded_file_is_not_imported_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"barge/main.py": flow_file()})
    who = load_flow(str(tmp_path / "barge/main.py"))
    monkeypatch.syspath_prepend(tmp_path)
    import barge.main  # type: ignore[import-not-found]

    assert barge.main.who is who
    monkeypatch.syspath_prepend(tmp_path / "barge")
    assert load_flow(str(tmp_path / "barge/main.py")) is who


def test_a_name_that_is_taken_gets_a_number(tmp_path: Path) -> None:
    for place in ("a", "b"):
        package = {"ferry/__init__.py": "", "ferry/port.py": f"NAME = {place!r}\n"}
        flow = flow_file("from ferry.port import NAME\nfrom . import port\n")
        write(tmp_path / place, package | {"ferry/main.py": flow})
    first, second = (load_flow(str(tmp_path / place / "ferry/main.py")) for place in ("a", "b"))
    assert (first(), second()) == ("ferry.main", "ferry_2.main")
    assert sys.modules["ferry.main"].NAME == "a"
    assert sys.modules["ferry_2.main"].NAME == sys.modules["ferry_2.main"].port.NAME == "b"


def test_a_folder_with_the_name_of_a_standard_module_hides_nothing(tmp_path: Path) -> None:
    write(tmp_path, {"json/main.py": flow_file("import json\nassert json.dumps\n")})
    assert load_flow(str(tmp_path / "json/main.py"))() == "json_2.main"


def test_any_path_makes_a_name(tmp_path: Path) -> None:
    odd = write(tmp_path, {"v1.2/my.flows.py": flow_file(), "v1.2/my_flows.py": flow_file()})
    names = [load_flow(str(odd / "v1.2" / name))() for name in ("my.flows.py", "my_flows.py")]
    assert names == ["v1_2.my_flows", "v1_2.my_flows_2"]
    (odd / "script").write_text(flow_file())
    assert load_flow(str(odd / "script"))().endswith(".script")
    assert name_module("/main.py") == "main"


def test_init_and_main_are_the_package_and_its_program(tmp_path: Path) -> None:
    write(tmp_path, {"canal/__init__.py": flow_file(), "canal/__main__.py": flow_file()})
    assert load_flow(str(tmp_path / "canal/__main__.py"))() == "canal.__main__"
    assert load_flow(str(tmp_path / "canal/__init__.py"))() == "canal"


@pytest.mark.system
def test_a_program_in_a_package_and_its_flow_file_have_one_name(tmp_path: Path) -> None:
    more = "import sys\nprint(__spec__.name)\n"
    write(tmp_path, {"sluice/__init__.py": "", "sluice/main.py": flow_file(more)})
    code = "import holon_actors; print(holon_actors.load_flow('sluice/main.py')())"
    done = [
        subprocess.run([sys.executable, *words], cwd=tmp_path, capture_output=True, text=True)
        for words in (["-m", "sluice.main"], ["-c", code])
    ]
    assert [one.stdout.split() for one in done] == [["sluice.main"], ["sluice.main"] * 2]


def test_a_name_that_belonged_to_a_file_of_another_folder_is_not_taken_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = flow_file("from pathlib import Path\nPLACE = Path(__file__).parents[1].name\n")
    place = place.replace("return __name__", "return PLACE")
    write(tmp_path, {"before/jetty/main.py": place, "after/jetty/main.py": place})
    for folder in ("before", "after"):
        with monkeypatch.context() as patched:
            patched.setattr(sys, "path", [*sys.path, str(tmp_path / folder)])
            assert load_flow(str(tmp_path / folder / "jetty/main.py"))() == folder
