"""ARCHITECTURE.md names what there is."""

from __future__ import annotations

import re

from tests.examples.pages import REPOSITORY

PAGE = re.sub(r"```.*?```", "", (REPOSITORY / "ARCHITECTURE.md").read_text(), flags=re.DOTALL)
DIRECTORIES = ("holon_actors", "transports", "tests", "docs", "examples", "benchmarks")


def test_the_files_and_directories_that_it_names_have_their_whole_paths():
    named = set(re.findall(r"`([\w./]+(?:\.py|\.md|\.js|\.html|/))`", PAGE)) - {"__init__.py"}
    assert named
    roots = (REPOSITORY / "holon_actors", REPOSITORY)
    assert [name for name in named if not any((root / name).exists() for root in roots)] == []


def test_its_map_has_every_top_level_directory_and_package():
    tree = (REPOSITORY / "ARCHITECTURE.md").read_text().partition("## Packages")[2].split("```")[1]
    packages = [*REPOSITORY.glob("holon_actors/*/__init__.py")]
    packages += REPOSITORY.glob("holon_actors/durable/*/__init__.py")
    names = {*DIRECTORIES, ".ci", ".github", *(path.parent.name for path in packages)}
    assert names - set(re.findall(r"([\w.]+)/", tree)) == set()
