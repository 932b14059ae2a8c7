"""ARCHITECTURE.md and the maps of the packages name what there is."""

from __future__ import annotations

import ast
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


def package_maps(heading):
    """Return the text below this heading in each package's docstring, by the package's path."""
    maps = {}
    for root in ("holon_actors", "transports"):
        for path in (REPOSITORY / root).rglob("__init__.py"):
            section = path.read_text().partition(f"\n{heading}\n")[2]
            if section:
                maps[path.parent] = section.partition('"""')[0]
    assert maps
    return maps


def test_a_list_of_the_modules_of_a_package_is_complete():
    for package, text in package_maps("The modules:").items():
        modules = {path.stem for path in package.glob("*.py")} - {"__init__"}
        assert modules - set(re.findall(r"`(\w+)`", text)) == set(), package


def test_the_files_in_the_map_of_a_package_exist():
    for package, text in package_maps("Where to make a change:").items():
        for name in re.findall(r"`([\w/]+(?:\.py|/))`", text):
            roots = (package, REPOSITORY / "holon_actors", REPOSITORY)
            assert any((root / name).exists() for root in roots), (package, name)


def test_the_functions_in_the_argument_for_keyed_actors_exist():
    argument = PAGE.partition("#### Why no key runs twice")[2].partition("\n#")[0]
    named = set(re.findall(r"`([A-Z]\w+)\.(\w+)`", argument))
    assert named
    defined = {
        (statement.name, method.name)
        for path in (REPOSITORY / "holon_actors/actors/keyed").rglob("*.py")
        for statement in ast.parse(path.read_text()).body
        if isinstance(statement, ast.ClassDef)
        for method in statement.body
        if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    assert named - defined == set()
