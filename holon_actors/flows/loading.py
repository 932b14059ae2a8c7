"""Loads flows by name: `path/to/file.py`, `path/to/file.py:name`, `package.module:name`.

A flow is found if a public name of the module is bound to it and the module did not import it from
elsewhere. If a module has several flows, the default is the one that is named like the module.
"""

import ast
import json
import sys
from collections.abc import Callable, Iterator
from difflib import get_close_matches
from importlib import import_module
from importlib.abc import InspectLoader
from importlib.util import find_spec
from pathlib import Path
from traceback import extract_tb
from types import ModuleType, TracebackType
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows.flow import Flow
from holon_actors.flows.from_file import name_module
from holon_actors.flows.loading_errors import (
    AmbiguousFlow,
    FlowFileNotFound,
    FlowImportError,
    FlowLoadError,
    FlowNotFound,
    FlowSyntaxError,
    NoFlows,
)

GUARD = '`if __name__ == "__main__"`'

_NOTEBOOK = (
    "a Jupyter notebook; export it as a .py file, as `jupyter nbconvert --to script {name}` does"
)
# What a file that is not Python seems to be, by the ending of its name.
_BY_ENDING = {
    ".csv": "a CSV table",
    ".ipynb": _NOTEBOOK,
    ".json": "JSON data",
    ".jsonl": "JSON lines",
    ".md": "Markdown",
    ".pyc": "compiled Python; pass its .py file instead",
    ".sh": "a shell script",
    ".toml": "TOML settings",
    ".tsv": "a table",
    ".txt": "plain text",
    ".yaml": "YAML data",
    ".yml": "YAML data",
}
# What such a file seems to be, by its first bytes.
_BY_PREFIX = {
    b"\xff\xfe": "text in UTF-16; save it as UTF-8",
    b"\xfe\xff": "text in UTF-16; save it as UTF-8",
    b"PK\x03\x04": "a zip archive",
    b"\x1f\x8b": "a compressed file",
    b"\x7fELF": "a compiled program",
    b"%PDF": "a PDF document",
}

# The frames of these modules are left out of the traceback of a failed import.
_IMPORTERS = ("importlib", "holon_actors.flows.from_file")


# --- why a file has no flows ---
#
# A file may not be Python, or its flows may be skipped when it is loaded. These functions only
# guess that for an error message, after loading has failed, so no file is rejected for its name.


def other_kind(path: Path) -> str | None:
    """Return what the file at `path` seems to be, or None if it may be Python."""
    try:
        data = path.read_bytes()
    except OSError:
        return None
    by_prefix = (kind for prefix, kind in _BY_PREFIX.items() if data.startswith(prefix))
    kind = next(by_prefix, None) or _json_kind(data) or _BY_ENDING.get(path.suffix.lower())
    return None if kind is None else kind.format(name=path.name)


def guarded_flows(source: str) -> list[str]:
    """Return the names of the flows that a file defines only when it runs as the main program."""
    names: list[str] = []
    for statement in ast.parse(source).body:
        if isinstance(statement, ast.If) and _is_guard(statement.test):
            for inner in statement.body:
                names += _flows_defined_by(inner)
    return names


def _json_kind(data: bytes) -> str | None:
    try:
        content = json.loads(data)
    except ValueError, RecursionError:
        return None
    if isinstance(content, dict) and "nbformat" in content:
        return _NOTEBOOK
    return "JSON data" if isinstance(content, dict | list) else None


def _is_guard(test: ast.expr) -> bool:
    """Return whether a test compares `__name__` with `"__main__"`, in either order."""
    if not isinstance(test, ast.Compare):
        return False
    sides = (test.left, *test.comparators)
    operands = {getattr(side, "id", getattr(side, "value", None)) for side in sides}
    return operands == {"__name__", "__main__"}


def _flows_defined_by(statement: ast.stmt) -> Iterator[str]:
    match statement:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            if any(map(_names_flow, statement.decorator_list)):
                yield name
        case ast.Assign(targets=[ast.Name(id=name)], value=value):
            if _names_flow(value):
                yield name


def _names_flow(expression: ast.expr) -> bool:
    """Return whether an expression mentions the name `flow` or `flows`."""
    names = {getattr(n, "id", getattr(n, "attr", None)) for n in ast.walk(expression)}
    return not names.isdisjoint({"flow", "flows"})


# --- loading ---


def load_flow(where: str) -> Flow[Any, Any]:
    """Return the flow that `where` names: a file or module, then `:name` if it has several flows.

    Without a name, the flow `compute` is the default of `compute.py`.

    A flow file is loaded as a module of your program. The module's name depends on where the file
    is:

    - Importable through `sys.path`: the module has its normal import name, such as `shop.till`, and
      is the same module object that an import returns. If several entries of `sys.path` lead to the
      file, the innermost one counts.
    - Below a source root: the name starts below the root, so `src/shop/orders.py` is `shop.orders`,
      from any working directory and whether or not the package is installed. Directories without
      `__init__.py` below the root are namespace packages. A source root is a directory that your
      `pyproject.toml` declares to its build backend, a directory named `src`, `lib` or `python`
      without `__init__.py`, or the parent of a package that the file is in and imports by name.
      `import src.shop.orders` returns the same module.
    - In a package outside `sys.path`: the module has the name that it has within its package.
      Relative imports such as `from .rates import RATE` and `from .. import clock` work.
    - In a plain directory outside `sys.path`: the name is prefixed with the directory's name, so
      `north/main.py` becomes `north.main`. `from .place import NAME` works here too.

    If another module already has that name, Holon adds a number, as in `north_2.main`.

    These rules apply to the code in a flow file:

    - `from place import NAME` looks for a sibling `place.py` first, even inside a function that
      runs later. If two flow files have different siblings with the same name, each gets its own.
      Other code cannot see these siblings, and `sys.path` is not modified.
    - Modules in a package find installed packages first, as they do with `python -m shop.till`. A
      sibling such as `types.py` never shadows a standard library module that Holon itself needs.
    - `import_module("place")` finds a sibling only while the file is being loaded.
    - Code under `if __name__ == "__main__"` is skipped, so don't define flows there.
    - Each file is loaded once. Use `importlib.reload` to execute a changed file again.

    An engine's worker processes get the same modules, so instances of their classes can be pickled
    in both directions.

    If your flow starts its own processes with `multiprocessing` and the `spawn` or `forkserver`
    method, those processes import through `sys.path`. The `holon` command appends the file's
    directory to `sys.path` for this purpose. If you use `load_flow`, append it yourself before the
    call.

    Raises:
        FlowLoadError: the subclass gives the reason.
    """
    flows = load_flows(where)
    if len(set(flows.values())) == 1:  # several names may be bound to one flow
        return next(iter(flows.values()))
    source, _ = _split(where)
    default = flows.get(_default_name(source))
    if default is None:
        raise AmbiguousFlow(source, tuple(flows))
    return default


def _default_name(source: str) -> str:
    """Return `compute` for `path/to/compute.py`, and for the module `package.compute`."""
    return Path(source).name.removesuffix(".py").rpartition(".")[2]


def load_flows(where: str) -> dict[str, Flow[Any, Any]]:
    """Return all flows of a file or module by name, in order, or only one if `where` contains its
    name.

    Flows that the file only imports are left out. A worker with a store still runs their jobs, and
    opens their resources at first use. If different imported flows share a name, it runs none of
    them.

    On such a worker, a variant such as `render_alone = render.with_meta(isolation="process")` runs
    with its own settings, and its jobs have the name of the variable. Define the variant in the
    module of its function, or give it a `name=`.

    Raises:
        FlowLoadError: the file cannot be loaded or has no flows; the subclass gives the reason.
    """
    source, name = _split(where)
    if name is not None:
        return {name: _find_flow(source, _load(source), name)}
    module = _load(source)
    flows = _flows_of(module)
    if not flows:
        raise _why_none(source, module)
    return flows


def load_function(where: str) -> Callable[..., Any]:
    """Return the function or flow that `FILE:NAME` or `MODULE:NAME` names. Raises `FlowLoadError`,
    and `ConfigError` if there is no name.
    """
    source, name = _split(where)
    if name is None:
        raise ConfigError(f"{where!r} names no function: write FILE:NAME")
    module = _load(source)
    functions: dict[str, Callable[..., Any]] = {
        key: value for key, value in vars(module).items() if callable(value)
    }
    if name in functions:
        return functions[name]
    defined_here = [
        key
        for key, value in functions.items()
        if getattr(value, "__module__", "") == module.__name__
    ]
    close = get_close_matches(name, defined_here, n=1)
    suggestion = next(iter(close), None)
    raise FlowNotFound(source, name, tuple(defined_here), suggestion, "no function named")


def _split(where: str) -> tuple[str, str | None]:
    """Split `where` into source and name. A colon within a path, as in `C:\\flows.py`, starts no
    name.
    """
    source, colon, name = where.rpartition(":")
    if not colon or "/" in name or "\\" in name or name.endswith(".py"):
        return where, None
    return source, name or None


def _load(source: str) -> ModuleType:
    looks_like_path = source.endswith(".py") or "/" in source or "\\" in source
    if not looks_like_path and not Path(source).is_file():
        return _load_module(source)
    path = Path(source)
    if not path.is_file():
        problem = "is a directory, not a file" if path.is_dir() else "no such file"
        raise FlowFileNotFound(source, problem)
    return _import(source, name_module(path, is_flow_file=True), str(path.resolve()))


def _load_module(name: str) -> ModuleType:
    if name in sys.modules:
        return sys.modules[name]
    try:
        spec = find_spec(name)  # This imports the packages above the module, which may raise.
    except (Exception, SystemExit) as error:
        if not _is_missing(name, error):
            raise _why_not(name, None, error) from error
        spec = None
    if spec is None:
        is_directory = name != "" and Path(name).is_dir()
        problem = "is a directory, not a file" if is_directory else "no such file or module"
        raise FlowFileNotFound(name, problem)
    return _import(name, name, spec.origin)


def _is_missing(name: str, error: BaseException) -> bool:
    """Return whether the error means that there is no module `name`, or none of its packages."""
    if isinstance(error, ModuleNotFoundError):
        return f"{name}.".startswith(f"{error.name}.")
    # `find_spec` rejects an empty name. A package can raise ValueError, too.
    return not all(name.split("."))


def _import(source: str, module_name: str, file: str | None) -> ModuleType:
    try:
        return import_module(module_name)
    except (Exception, SystemExit) as error:
        raise _why_not(source, file, error) from error


def _why_not(source: str, file: str | None, error: BaseException) -> FlowLoadError:
    """Return the fitting error: the source is not valid Python, or its code raised on import.

    The traceback of `error` then has only the frames of the modules that were loaded.
    """
    error.__traceback__ = _without_importers(error.__traceback__)
    if isinstance(error, SyntaxError | NameError) and file is not None:
        kind = other_kind(Path(file))
        if kind is not None:
            return FlowSyntaxError(source, SyntaxError(f"it seems to be {kind}"))
    if isinstance(error, SyntaxError) and error.filename in (file, None):
        return FlowSyntaxError(source, error)
    frames = extract_tb(error.__traceback__)
    lines = [frame.lineno for frame in frames if frame.filename == file]
    inner = None
    if frames and frames[-1].filename != file:
        inner = f"{frames[-1].filename}, line {frames[-1].lineno}"
    line = lines[-1] if lines else None
    return FlowImportError(source, error, line, inner)


def _without_importers(trace: TracebackType | None) -> TracebackType | None:
    """Return the traceback without the frames of the import system."""
    kept = []
    while trace is not None:
        module = trace.tb_frame.f_globals.get("__name__", "")
        if module != __name__ and not module.startswith(_IMPORTERS):
            kept.append(trace)
        trace = trace.tb_next
    rebuilt = None
    # This is a loop and no recursion, because the traceback may be that of a `RecursionError`.
    for entry in reversed(kept):
        rebuilt = TracebackType(rebuilt, entry.tb_frame, entry.tb_lasti, entry.tb_lineno)
    return rebuilt


def _why_none(source: str, module: ModuleType) -> FlowLoadError:
    """Return the error for a module without flows."""
    text = _source_of(module)
    kind = other_kind(Path(module.__file__)) if text and module.__file__ else None
    if kind is not None:
        return FlowSyntaxError(source, SyntaxError(f"it seems to be {kind}"))
    guarded = guarded_flows(text)
    if not guarded:
        return NoFlows(source)
    return NoFlows(source, f"move {', '.join(guarded)} out of {GUARD}, which is skipped on loading")


def _flows_of(module: ModuleType) -> dict[str, Flow[Any, Any]]:
    imported = _imported(module)
    return {
        name: value
        for name, value in vars(module).items()
        if isinstance(value, Flow) and not name.startswith("_") and name not in imported
    }


def _imported(module: ModuleType) -> set[str]:
    """Return the names that are bound to a flow of another module."""
    elsewhere = {
        name
        for name, value in vars(module).items()
        if isinstance(value, Flow) and _is_at_home_elsewhere(value, module)
    }
    return elsewhere | _names_imported_in(module)


def _is_at_home_elsewhere(value: Flow[Any, Any], module: ModuleType) -> bool:
    """Return True for a decorated function that another module defines."""
    home = value.__dict__.get("__module__")
    if home == module.__name__ or home not in sys.modules:
        return False
    return value in vars(sys.modules[home]).values()


def _names_imported_in(module: ModuleType) -> set[str]:
    """Return the names that are bound by import statements and by nothing else in the source.

    A composition does not know its module, so only the source shows that it was imported.
    """
    imported: set[str] = set()
    bound: set[str] = set()
    for node in ast.walk(ast.parse(_source_of(module))):
        match node:
            case ast.ImportFrom(names=names):
                imported.update(alias.asname or alias.name for alias in names)
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                bound.add(name)
            case ast.Name(id=name, ctx=ast.Store()):
                bound.add(name)
    return imported - bound


def _source_of(module: ModuleType) -> str:
    """Return the text of the module, or an empty one if it has none that can be read."""
    loader = module.__spec__.loader if module.__spec__ else None
    try:
        source = loader.get_source(module.__name__) if isinstance(loader, InspectLoader) else None
    except ImportError, SyntaxError, ValueError:  # A module may have no readable text.
        return ""
    return source or ""


def _find_flow(source: str, module: ModuleType, name: str) -> Flow[Any, Any]:
    value = getattr(module, name, None)
    if isinstance(value, Flow):
        return value
    names = tuple(_flows_of(module))
    close = get_close_matches(name, names, n=1)
    problem = "not a flow:" if hasattr(module, name) else "no flow named"
    if name in guarded_flows(_source_of(module)):
        problem = f"{GUARD} is skipped on loading, and so is"
    raise FlowNotFound(source, name, names, next(iter(close), None), problem)
