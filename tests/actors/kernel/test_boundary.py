"""The fields of a cell stay inside the kernel, and each piece of its state has one owner."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

import holon_actors
from holon_actors.actors.kernel.cells.calls import NO_CALLS
from holon_actors.actors.kernel.cells.cell_base import CellBase
from holon_actors.actors.kernel.cells.side_work import SideWork
from holon_actors.actors.kernel.lifecycle.failures import Failures
from holon_actors.actors.kernel.lifecycle.ordering import Order
from holon_actors.actors.kernel.lifecycle.stop_limit import StopLimit
from holon_actors.actors.kernel.lifecycle.transitions import Lifecycle

PACKAGE = Path(holon_actors.__file__).parent
KERNEL = PACKAGE / "actors" / "kernel"

FOREIGN_USES_MAX = 280  # If a change lowers the number, lower this too.

SLOTS = {name for layer in CellBase.__mro__ for name in vars(layer).get("__slots__", ())}
PRIVATE = {name for name in SLOTS if name.startswith("_") and name != "__weakref__"} | {"_uncommon"}
PRIVATE -= {"_calls", "_name"}  # Other objects have these too.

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


def list_declared(cls: type) -> set[str]:
    return {name for name in vars(cls)["__slots__"] if name != "__weakref__"}


def find_writers(fields: set[str], owners: set[str]) -> set[str]:
    """Return the kernel's files that assign one of the fields, apart from constructors."""
    writers = set()
    for path in KERNEL.rglob("*.py"):
        for function in ast.walk(ast.parse(path.read_text())):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                assigned = [
                    node
                    for node in ast.walk(function)
                    if type(node) is ast.Attribute and type(node.ctx) is ast.Store
                ]
                is_writer = any(node.attr in fields and owner(node) in owners for node in assigned)
                if is_writer and function.name != "__init__":
                    writers.add(path.name)
    return writers


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "names"),
    [
        ({*vars(Lifecycle), "state", "reason"}, {"lifecycle", "_life", "life"}),
        (list_declared(Failures), {"failures"}),
        (list_declared(Order), {"order"}),
        (list_declared(StopLimit), {"limit"}),
        (set(vars(NO_CALLS)), {"calls", "_calls"}),
        (list_declared(SideWork), {"side_work"}),
    ],
    ids=["lifecycle", "failures", "order", "limit", "calls", "side work"],
)
def test_no_other_file_assigns_a_field_of_a_part(fields: set[str], names: set[str]) -> None:
    own_files = {"failures": "failures.py", "order": "ordering.py"}
    assert find_writers(fields, names) <= {own_files.get(name) for name in names}


@pytest.mark.slow
def test_only_the_path_of_a_plain_message_assigns_a_field_of_another_cell() -> None:
    fields = PRIVATE - {"_uid"}
    names = {"cell", "_cell", "child", "parent", "_parent", "worker", "pool", "_pool", "current"}
    assert find_writers(fields, names) == {"dispatcher.py", "handling.py"}


def count_foreign_uses(path: Path) -> int:
    """Return how often a file uses a private member that it does not define, as `cell._flags`."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    private = [
        node
        for node in nodes
        if type(node) is ast.Attribute and node.attr.startswith("_") and node.attr[1] != "_"
    ]
    own = [node for node in private if ast.unparse(node.value) in ("self", "cls", "super()")]
    defined = {node.attr for node in own if type(node.ctx) is ast.Store}
    defined |= {
        node.name for node in nodes if type(node) in (ast.FunctionDef, ast.AsyncFunctionDef)
    }
    return sum(node not in own and node.attr not in defined for node in private)


@pytest.mark.slow
def test_the_kernel_uses_no_more_private_members_of_other_files_than_today() -> None:
    assert sum(map(count_foreign_uses, KERNEL.rglob("*.py"))) <= FOREIGN_USES_MAX
