"""ARCHITECTURE.md names what there is."""

from __future__ import annotations

import re

import pytest

from tests.examples.pages import REPOSITORY

PAGE = re.sub(r"```.*?```", "", (REPOSITORY / "ARCHITECTURE.md").read_text(), flags=re.DOTALL)
DIRECTORIES = ("holon_actors", "transports", "tests", "docs", "examples", "benchmarks")


@pytest.mark.slow
def test_the_files_and_directories_that_it_names_exist():
    paths = [f"/{path}" for name in DIRECTORIES for path in (REPOSITORY / name).rglob("*")]
    named = set(re.findall(r"`([\w./]+(?:\.py|\.md|\.js|\.html|/))`", PAGE))
    assert named
    missing = [n for n in named if not any(path.endswith(f"/{n.rstrip('/')}") for path in paths)]
    assert missing == []


def test_its_map_has_every_top_level_directory_and_package():
    tree = (REPOSITORY / "ARCHITECTURE.md").read_text().split("```")[1]
    packages = [*REPOSITORY.glob("holon_actors/*/__init__.py")]
    packages += REPOSITORY.glob("holon_actors/durable/*/__init__.py")
    names = {*DIRECTORIES, ".ci", ".github", *(path.parent.name for path in packages)}
    assert names - set(re.findall(r"([\w.]+)/", tree)) == set()
