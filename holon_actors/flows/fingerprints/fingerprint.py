"""A short digest of a flow's code, by which a cluster detects that its processes differ.

It covers the structure and arguments of a composition, each function, and whatever these use of
the user's own modules: functions, classes and the statements that set globals. Libraries count by
name only. A global counts by its statement and not by its value, so that a counter, a loaded model
or a path of this machine makes no difference.

The source is the text that was loaded (see `loaded_sources`). A function that has none, as in a
notebook, counts by its bytecode, which differs between versions of Python.

The name of the flow and the settings of where it runs as a whole do not count: a worker may change
them.
"""

# `pathlib` takes too long to import.
# ruff: noqa: PTH112, PTH118, PTH120

from __future__ import annotations

import dis
import os
import sys
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import lru_cache, partial
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType
from typing import Any

from holon_actors.flows.fingerprints.loaded_sources import (
    Source,
    has_source,
    is_standard_or_holon,
    namespace_of,
    short_module_name,
    source_at,
)
from holon_actors.flows.fingerprints.source_index import (
    Definition,
    Dotted,
    Import,
    code_digest,
    digest,
    index_of,
    nested,
)
from holon_actors.flows.flow import AnyFlow, Flow
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.resources import Resource
from holon_actors.flows.stages import NO_SETTINGS
from holon_actors.util.libraries import is_installed

# For one flow.
_FILES_MAX = 200
_STEPS_MAX = 50_000
_DOTS_MAX = 8  # imports that refer to each other would make a name longer and longer

_LAZY_ANNOTATIONS = "__annotate_func__"  # a function that Python 3.14 adds to a class


def fingerprint_of(flow: AnyFlow) -> str:
    """Return 12 hexadecimal digits that are equal for equal code, in any process. Never raises."""
    found: str | None = flow.__dict__.get("_fingerprint")
    if found is None:
        found = flow.__dict__["_fingerprint"] = digest("\n".join(_Walk(flow).run()))[:12]
    return found


def module_of(flow: AnyFlow) -> str:
    """Return the name of the module with the flow's first function, without its packages. For a
    script it is the name of the file without its ending. It is empty if there is no function.
    """
    for space in _namespaces(flow):
        if not is_standard_or_holon(str(space.get("__file__"))):
            return short_module_name(space["__name__"], space)
    return ""


def _namespaces(flow: AnyFlow) -> Iterable[dict[str, Any]]:
    spaces = (namespace_of(stage.body.wrapped_function) for stage in stages_of(flow))
    return (space for space in spaces if "__name__" in space)


class _Walk:
    """Describes all that one flow uses, in an order that depends on the code alone."""

    def __init__(self, flow: AnyFlow) -> None:
        self._lines: list[str] = []
        self._attempt = flow.body.per_attempt  # it has the flow's own settings, which do not count
        self._pending: deque[Callable[[], None]] = deque([partial(self._fields, flow.body, True)])
        self._objects: dict[int, tuple[int, Any]] = {}  # by id: a number, and the object
        self._names: set[tuple[str, Dotted]] = set()
        self._files: set[str] = set()
        # The packages of the flow's functions are the user's if they use Holon, even if installed.
        files = (space.get("__file__") for space in _namespaces(flow))
        self._homes = tuple(
            {_home_of(file) for file in files if isinstance(file, str) and _uses_holon(file)}
        )

    def run(self) -> list[str]:
        for _ in range(_STEPS_MAX):
            if not self._pending:
                break
            with suppress(Exception):  # any attribute of a user's object may raise anything
                self._pending.popleft()()
        return self._lines

    def _is_own(self, path: object) -> bool:
        if not isinstance(path, str) or is_standard_or_holon(path):
            return False
        if len(self._files) >= _FILES_MAX and path not in self._files:
            return False
        return not is_installed(path) or path.startswith(self._homes)

    def _value(self, value: Any, is_fixed: bool = False) -> str:
        """Return a string for a value. Mutable containers count only if `is_fixed`."""
        kind = type(value)
        if value is None or kind in (bool, float, complex, str, bytes, range):
            return ascii(value)
        if kind is int:
            return hex(value)
        if isinstance(value, Enum):
            return f"{kind.__qualname__}.{value.name}"
        if isinstance(value, tuple | frozenset) or (is_fixed and kind in (list, set, dict)):
            items = value.items() if kind is dict else value
            if isinstance(value, set | frozenset):
                items = sorted(items, key=lambda item: (type(item).__name__, repr(item)))
            return f"{kind.__name__}({','.join(self._value(item, is_fixed) for item in items)})"
        is_frozen = getattr(getattr(kind, "__dataclass_params__", None), "frozen", False)
        if not (callable(value) or is_frozen or isinstance(value, Resource)):
            return "object"
        if id(value) not in self._objects:
            self._objects[id(value)] = len(self._objects), value
            self._pending.append(partial(self._object, value))
        return f"#{self._objects[id(value)][0]}"

    def _write(self, title: str, values: Iterable[Any] = (), is_fixed: bool = False) -> None:
        self._lines.append(f"{title} {[self._value(value, is_fixed) for value in values]}")

    def _object(self, value: Any) -> None:
        match value:
            case Flow():
                isolation, limit = NO_SETTINGS if value is self._attempt else value.settings
                self._write(f"stage {isolation} {limit and limit.most}")
                self._fields(value.body, True)
            case Resource():
                self._write("resource", (value.scope, value.function))
            case partial():
                self._write("partial", (value.func, value.args, *sorted(value.keywords.items())))
            case MethodType():
                owner = value.__self__
                self._write("method", (value.__func__, owner, type(owner)))
            case FunctionType():
                self._function(value)
            case BuiltinFunctionType():
                self._write(value.__qualname__)
            case type():
                self._class(value)
            case _:
                self._write("instance", (type(value), getattr(value, "__wrapped__", None)))
                if is_dataclass(value) and value.__dataclass_params__.frozen:  # type: ignore[union-attr]
                    self._fields(value, False)

    def _fields(self, value: Any, is_fixed: bool) -> None:
        given = (
            getattr(value, field.name) for field in fields(value) if field.init and field.compare
        )
        self._write(type(value).__name__, given, is_fixed)

    def _class(self, cls: type) -> None:
        self._write(f"class {cls.__qualname__}")
        space = namespace_of(cls)
        path = space.get("__file__")
        if not self._is_own(path) and (path or cls.__module__ != "__main__"):
            return
        source = source_at(path, space) if path else None
        if source and cls.__qualname__ in index_of(source.text).statements:
            self._global(source, (cls.__qualname__,))
        else:
            members = (each for name, each in vars(cls).items() if name != _LAZY_ANNOTATIONS)
            methods = (each for each in members if isinstance(each, FunctionType))
            self._write("methods", (*cls.__bases__, *methods))

    def _function(self, function: FunctionType) -> None:
        code, space = function.__code__, function.__globals__
        path = space.get("__file__")
        if path is not None and not self._is_own(path):
            wrapped = vars(function).get("__wrapped__")
            inner = [wrapped] if wrapped else filter(callable, _closure(function))
            self._write(f"library {function.__name__}", inner)
            return
        source = source_at(path, space) if path else Source("", b"", space, None)
        index = index_of(source.text)
        node = index.function(code)
        if node is None:
            self._bytecode(source, function)
        else:
            self._definition(source, index.definition(node))
        self._write("closure", _closure(function))
        if node not in index.statements.get(code.co_name, ()):  # a loop or a call has set them
            keywords = sorted((function.__kwdefaults__ or {}).items())
            self._write("defaults", (function.__defaults__, *keywords))

    def _bytecode(self, source: Source, function: FunctionType) -> None:
        code, space = function.__code__, function.__globals__
        functions = (_function_of(each) for each in tuple(space.values()))
        codes = (code, *(each.__code__ for each in functions if each is not None))
        assigned = {name for each in codes for name in _operands(each, "STORE_GLOBAL")}
        used = [name for name in _operands(code, "LOAD_GLOBAL") if not name.startswith("__")]
        if source.text:
            self._definition(source, Definition(code_digest(code), tuple((n,) for n in used)))
        else:
            self._write(code_digest(code), (space.get(n) for n in used if n not in assigned))

    def _definition(self, source: Source, definition: Definition) -> None:
        self._files.add(source.path)
        self._lines.append(definition.digest)
        for use in definition.uses:
            if isinstance(use, Import):
                self._pending.append(partial(self._import, source, use))
            elif (source.path, use) not in self._names:
                self._pending.append(partial(self._global, source, use))

    def _global(self, source: Source, dotted: Dotted) -> None:
        if (source.path, dotted) in self._names or len(dotted) > _DOTS_MAX:
            return
        self._names.add((source.path, dotted))
        index, name = index_of(source.text), dotted[0]
        for imported in index.imports.get(name, ()):
            self._import(source, Import(imported.level, imported.target + dotted[1:]))
        if name not in index.statements and name not in index.imports:
            for imported in index.imports.get("*", ()):
                self._import(source, Import(imported.level, imported.target + dotted))
        elif len(dotted) > 1 and name in index.statements:
            self._global(source, (name,))
        elif name in index.statements:
            for statement in index.statements[name]:
                self._definition(source, index.definition(statement))
            loaded = _function_of(source.namespace.get(name))
            is_here = loaded is not None and loaded.__globals__ is source.namespace
            if loaded is not None and is_here and index.function(loaded.__code__) is None:
                self._lines.append(code_digest(loaded.__code__))  # of an older text of the file

    def _import(self, source: Source, imported: Import) -> None:
        path, rest = _locate(source.path, imported)
        if path is None or not self._is_own(path):
            self._lines.append(".".join(imported.target))
            return
        other = source_at(path)
        index = index_of(other.text)
        for dotted in [rest] if rest else [(name,) for name in sorted(index.statements)]:
            self._pending.append(partial(self._global, other, dotted))


def _function_of(value: Any) -> FunctionType | None:
    """Return the function that a global is, or is the flow of."""
    function = value.body.wrapped_function if issubclass(type(value), Flow) else value
    return function if type(function) is FunctionType else None


def _closure(function: FunctionType) -> list[Any]:
    """Return the values of a function's closure, except those that it assigns."""
    code, values = function.__code__, list[Any]()
    if function.__closure__ is None:
        return values
    assigned = _operands(code, "STORE_DEREF")
    for name, cell in zip(code.co_freevars, function.__closure__, strict=True):
        with suppress(ValueError):  # not assigned yet
            if name not in assigned:
                values.append(cell.cell_contents)
    return values


@lru_cache(maxsize=4096)
def _operands(code: CodeType, operation: str) -> tuple[str, ...]:
    steps = (step for each in nested(code) for step in dis.get_instructions(each))
    return tuple(sorted({step.argval for step in steps if step.opname == operation}))


@lru_cache(maxsize=1024)
def _uses_holon(path: str) -> bool:
    """Return whether an installed file, or a file at the top of its package, mentions Holon."""
    if not is_installed(path):
        return False
    home, paths = _home_of(path), [path]
    with suppress(OSError):
        paths += [home + name for name in os.listdir(home) if name.endswith(".py")]  # noqa: PTH208
    return any(b"holon_actors" in source_at(each).text for each in paths)


def _home_of(path: str) -> str:
    """Return the directory of the outermost package of a file, or the file if it is in none."""
    home = path
    while has_source(os.path.join(os.path.dirname(home), "__init__.py")):
        if home == (home := os.path.dirname(home)):
            break
    return home if home == path else home + os.sep


def _locate(importer: str, imported: Import) -> tuple[str | None, Dotted]:
    """Return the file of the module that an import names, and the name within it. The module need
    not be loaded: a function may import it when it first runs.
    """
    directory, target = os.path.dirname(importer), imported.target
    if imported.level:
        for _ in range(imported.level - 1):
            directory = os.path.dirname(directory)
        return _descend(directory, target)
    if target[0] in sys.stdlib_module_names or target[0].startswith("holon_"):
        return None, ()
    loaded = getattr(sys.modules.get(target[0]), "__file__", None)
    roots = [os.path.dirname(_home_of(importer).rstrip(os.sep))]
    if isinstance(loaded, str):
        is_package = loaded.endswith(f"{os.sep}__init__.py")
        roots.append(os.path.dirname(os.path.dirname(loaded) if is_package else loaded))
    else:
        roots += sys.path
    for root in (*roots, directory):
        top = os.path.join(root, target[0])
        if os.path.isdir(top) or has_source(f"{top}.py"):
            found = _descend(root, target)
            if found[0] is not None and len(found[1]) < len(target):
                return found
    return None, ()


def _descend(directory: str, target: Dotted) -> tuple[str | None, Dotted]:
    package = os.path.join(directory, "__init__.py")
    if target:
        inner = os.path.join(directory, target[0])
        if has_source(f"{inner}.py"):
            return f"{inner}.py", target[1:]
        if os.path.isdir(inner):
            return _descend(inner, target[1:])
    return (package if has_source(package) else None), target
