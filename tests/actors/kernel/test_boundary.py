"""The fields of a cell stay inside the kernel, and one module writes each of its states."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

import holon_actors
from holon_actors.actors.kernel.cells.cell_base import CellBase
from holon_actors.actors.kernel.cells.rare_fields import LifecycleState, LimitState, OrderState

PACKAGE = Path(holon_actors.__file__).parent
KERNEL = PACKAGE / "actors" / "kernel"

STATES = {"_lifecycle", "_limit", "_order", "_uncommon"}
PRIVATE = {name for name in CellBase.__slots__ if name.startswith("_")} | STATES
PRIVATE -= {"_name"}  # the references of entities have one too

# Other objects with a field of the same name, by the last word of the expression.
NO_CELLS = {"self", "system", "_system"}


def attributes(path: Path) -> Iterator[ast.Attribute]:
    return (node for node in ast.walk(ast.parse(path.read_text())) if type(node) is ast.Attribute)


def owner(node: ast.Attribute) -> str:
    return ast.unparse(node.value).rpartition(".")[2]


@pytest.mark.slow
def test_no_module_outside_of_the_kernel_uses_a_private_field_of_a_cell() -> None:
    # A module gets at a cell by importing from `actors`, or as the `_cell` of an actor.
    users = [
        path
        for path in PACKAGE.rglob("*.py")
        if not path.is_relative_to(KERNEL)
        and any(word in path.read_text() for word in ("holon_actors.actors", "._cell"))
    ]
    assert len(users) > 50
    found = [
        f"{path.relative_to(PACKAGE)}:{node.lineno} {ast.unparse(node)}"
        for path in users
        for node in attributes(path)
        if node.attr in PRIVATE and owner(node) not in NO_CELLS
    ]
    assert found == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "writer"),
    [
        (LifecycleState, "transitions.py"),
        (OrderState, "ordering.py"),
        (LimitState, "shutdown_limit.py"),
    ],
)
def test_one_module_writes_each_state(state: type, writer: str) -> None:
    writers = {
        path.name
        for path in KERNEL.rglob("*.py")
        for node in attributes(path)
        if type(node.ctx) is ast.Store
        and node.attr in vars(state)["__slots__"]
        and owner(node) in {"lifecycle", "_lifecycle", "order", "_order", "limit", "_limit", "own"}
    }
    assert writers == {writer}
