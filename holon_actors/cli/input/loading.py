"""Imports the files and modules that the command line names, and returns what they define.

A *target* is `FILE[:FLOW]` or `MODULE[:FLOW]`, and its *source* is the part before the flow's name.
What a module prints while it is imported goes to stderr, as stdout is for results.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from pkgutil import iter_modules
from typing import Any

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.output.writing import data_only_stdout
from holon_actors.flows import Flow, load_flow, load_flows
from holon_actors.flows.inputs import NO_INPUT, parameters_of
from holon_actors.flows.loading import _load, _split, load_function
from holon_actors.flows.resources import Resource

# The modules of a package that `modules_in` leaves out.
_NOT_IMPORTED = re.compile(r"__main__|tests|test_.*|conftest")


def load_one(target: str) -> Flow[Any, Any]:
    """Return the flow that `target` names. Raises FlowLoadError. What its module prints goes to
    stderr.
    """
    with _importing(target):
        return load_flow(target)


def find_flow_name(target: str, flow: Flow[Any, Any]) -> str:
    """Return the variable that has `flow`, the result of `load_one`. Raises FlowLoadError."""
    _, given_name = _split(target)
    if given_name is not None:  # A module's `__getattr__` would build the flow again.
        return given_name
    return next(name for name, candidate in load_all(target).items() if candidate is flow)


def load_all(target: str) -> dict[str, Flow[Any, Any]]:
    """Return the flow that `target` names, or all flows of the file. Raises FlowLoadError."""
    with _importing(target):
        return load_flows(target)


def load_callable(target: str) -> Callable[..., Any]:
    """Return the function or flow that `FILE:NAME` names. Raises FlowLoadError."""
    with _importing(target):
        return load_function(target)


def load_public(target: str) -> dict[str, Any]:
    """Return what the public names of the file of `target` are bound to. Raises FlowLoadError."""
    with _importing(target):
        module = _load(_source_of(target))
    return {name: value for name, value in vars(module).items() if not name.startswith("_")}


def load_file_name(target: str) -> str | None:
    """Return the path of the module of `target`, if it has one. Raises FlowLoadError."""
    with _importing(target):
        return getattr(_load(_source_of(target)), "__file__", None)


def load_namespaces(target: str | None, packages: Iterable[str] = ()) -> list[dict[str, Any]]:
    """Return `load_public` for a file, and for each module of packages."""
    namespaces = [] if target is None else [load_public(target)]
    for package in packages:
        namespaces += map(load_public, modules_in(package))
    return namespaces


def public_values(target: str | None, packages: Iterable[str] = ()) -> list[Any]:
    """Return the values of `load_namespaces`."""
    return [value for public in load_namespaces(target, packages) for value in public.values()]


def modules_in(name: str) -> Iterator[str]:
    """Yield the name of a module and of all modules in it, except its program and its tests.

    The caller imports each module before it asks for the next name.
    """
    yield name
    for inner in iter_modules(getattr(sys.modules[name], "__path__", ())):
        if not _NOT_IMPORTED.fullmatch(inner.name):
            yield from modules_in(f"{name}.{inner.name}")


def autouse_resources(
    target: str | None, packages: Iterable[str] = ()
) -> tuple[Resource[Any], ...]:
    """Return the public resources with `autouse` of a file and of packages, also imported ones."""
    resources = (value for value in public_values(target, packages) if type(value) is Resource)
    return tuple(dict.fromkeys(resource for resource in resources if resource.autouse))


def names_flow(target: str) -> bool:
    """Return whether `target` has the name of a flow after its file."""
    return target.removesuffix(":") != _source_of(target)


def load_for(target: str, names: Sequence[str | None]) -> list[Flow[Any, Any]]:
    """Return a flow for each name, from the file of `target`. None stands for the flow of `target`.

    Raises FlowLoadError.
    """
    source = _source_of(target)
    flows = {}
    for name in set(names):
        flow_target = f"{source}:{name}" if name else target
        flows[name] = load_one(flow_target)
    return [flows[name] for name in names]


def input_when_none_given(flow: Flow[Any, Any]) -> Any:
    """Return the input that leaves all parameters at their defaults.

    Raises InputRejected if a parameter has no default.
    """
    parameters = parameters_of(flow.signature)
    needed = [name for name in parameters.inputs if name in parameters.required]
    if needed:
        names = ", ".join(needed)
        raise InputRejected(f"flow {flow.meta.name!r}", f"needs input for {names}: pass --input")
    return NO_INPUT


@contextmanager
def _importing(target: str) -> Iterator[None]:
    """Import modules from the current directory, as `python -m` does, and send what they print to
    stderr.

    The directory of a flow file comes last. Processes that a flow starts with `multiprocessing` get
    `sys.path`, and so find the file and its neighbours, as those of a script do.
    """
    working_directory = str(Path.cwd())
    if working_directory not in sys.path:
        sys.path.insert(0, working_directory)
    file = Path(_source_of(target))
    if file.suffix == ".py" and file.is_file():
        from holon_actors.flows.from_file import append_root  # noqa: PLC0415  # only for files

        append_root(file.resolve())
    with data_only_stdout():
        yield


def _source_of(target: str) -> str:
    """Return `target` without the name of a flow."""
    source, _ = _split(target)
    return source
