"""Who may import which part of `durable`. `make imports` checks the order of its layers."""

import ast
import configparser
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DURABLE = "holon_actors.durable"
PARTS = {path.parent.name for path in (ROOT / "holon_actors/durable").glob("*/__init__.py")}

# The modules of `durable` that other packages may import.
FOR_TOOLS = {DURABLE, f"{DURABLE}.admin", f"{DURABLE}.client"}
ALLOWED = {
    "": {DURABLE},
    "persistence": {DURABLE},  # Only the compiler of jobs can check a submitted flow.
    "blocking": FOR_TOOLS,
    "cli": FOR_TOOLS | {f"{DURABLE}.testing", f"{DURABLE}.worker_engine"},
    # Celery's worker consumes jobs.
    "integrations": FOR_TOOLS | {f"{DURABLE}.consumer"},
    "viz": FOR_TOOLS | {f"{DURABLE}.testing"},  # the debugger runs a job on a store in memory
    "testing": FOR_TOOLS | {f"{DURABLE}.testing"},
    "serving": {DURABLE, f"{DURABLE}.served"},
}


@pytest.fixture(scope="module")
def imports():
    """The modules of `durable` that each source file imports, also for typing or in functions."""
    found = {}
    for path in (ROOT / "holon_actors").rglob("*.py"):
        source = path.read_text()
        if DURABLE in source:
            name = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
            nodes = [each for each in ast.walk(ast.parse(source)) if type(each) is ast.ImportFrom]
            found[name] = {each.module for each in nodes if each.module.startswith(DURABLE)}
    return found


def part_of(module, depth=2):
    return [*module.split("."), "", ""][depth]


@pytest.mark.slow
def test_other_packages_import_only_the_interface(imports):
    wrong = {
        (name, module)
        for name, modules in imports.items()
        if not name.startswith(DURABLE)
        for module in modules - ALLOWED.get(part_of(name, 1), set())
    }
    assert wrong == set()


@pytest.mark.slow
def test_a_part_imports_another_part_through_its_init(imports):
    wrong = {
        (name, module)
        for name, modules in imports.items()
        for module in modules
        if part_of(module) in PARTS - {part_of(name)} and part_of(module, 3)
    }
    assert wrong == set()


@pytest.mark.slow
def test_imports_for_typing_follow_the_layers_too(imports):
    contracts = configparser.ConfigParser()
    contracts.read(ROOT / ".importlinter")
    layers = contracts["importlinter:contract:durable"]["layers"].strip().splitlines()
    depth = {part: at for at, layer in enumerate(layers) for part in layer.split(" | ")}
    wrong = {
        (name, module)
        for name, modules in imports.items()
        if name.startswith(f"{DURABLE}.")
        for module in modules
        if part_of(module) != part_of(name)
        and depth.get(part_of(module), -1) <= depth[part_of(name)]
    }
    assert wrong == set()


@pytest.mark.slow
def test_the_files_of_jobs_have_no_import_cycle(imports):
    graph = {
        name: modules - {f"{DURABLE}.{part_of(name)}"}
        for name, modules in imports.items()
        if name.startswith(DURABLE) and part_of(name) != "replay"
    }
    assert len([*TopologicalSorter(graph).static_order()]) > 50
