"""Which names the flows of a file are served under."""

from __future__ import annotations

from pathlib import Path

import pytest

from holon_actors.cli.servers.served_flows import flows_of_packages, flows_to_serve
from holon_actors.flows.loading_errors import NoFlows

SOURCE = """
from holon_actors import flow

@flow(version="1")
def quote(x: int) -> int: return x

@flow(name="quote", version="2")
def newer_quote(x: int) -> int: return x

length = flow(len)
twice = flow(lambda x: 2 * x)
both = quote | twice
named = flow(quote | twice, name="pipe")
"""


def test_flows_keep_the_names_that_they_were_given_and_others_go_by_those_in_the_file(
    tmp_path: Path,
) -> None:
    file = tmp_path / "several_versions.py"
    file.write_text(SOURCE)
    served = [(flow.meta.name, flow.meta.version) for flow in flows_to_serve(str(file))]
    assert served == [
        ("quote", "1"),
        ("quote", "2"),
        ("length", None),
        ("twice", None),
        ("both", None),
        ("pipe", None),
    ]


def test_a_package_gives_the_flows_of_all_its_modules_and_runs_no_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = tmp_path / "farm"
    (package / "barn").mkdir(parents=True)
    (package / "__init__.py").write_text("")
    (package / "__main__.py").write_text("raise SystemExit('a program')")
    (package / "barn" / "__init__.py").write_text("from farm.field import sow")
    (package / "barn" / "loft.py").write_text("from holon_actors import flow\nstack = flow(len)")
    (package / "field.py").write_text("from holon_actors import flow\nsow = flow(max)")
    monkeypatch.syspath_prepend(tmp_path)
    assert [flow.meta.name for flow in flows_of_packages(["farm"])] == ["stack", "sow"]
    (package / "empty.py").write_text("")
    with pytest.raises(NoFlows, match=r"farm\.empty"):
        flows_of_packages(["farm.barn.loft", "farm.empty"])
