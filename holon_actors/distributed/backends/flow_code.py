"""The code of a flow, for clusters that have only Holon itself."""

from __future__ import annotations

import pickle
import pickletools
import sys
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from importlib.util import decode_source
from pathlib import Path
from types import ModuleType
from typing import Any

from holon_transports.codec import register_message
from holon_transports.codec.registry import REGISTRY

from holon_actors.distributed.packed import Packed, pack, unpack
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, flow
from holon_actors.interprocess.context_parts import code_dumps
from holon_actors.interprocess.module_places import PLACES, Place, import_roots, with_places
from holon_actors.runtime import UnpicklableFlow

__all__ = ["FlowCode", "load_flow"]

_VALUES = ("numpy",)  # modules whose values arrive only where they are loaded


@dataclass(frozen=True, slots=True)
class FlowCode:
    """A pickled flow, with the message classes of the main script.

    A flow file is sent along. Other modules are sent by name: the cluster has to have them.
    """

    packed: Packed

    @classmethod
    def of(cls, served: Any) -> FlowCode:
        """Return the code of a flow or function. Raises `UnpicklableFlow`, and `ConfigError` for a
        name.
        """
        if isinstance(served, str):
            raise ConfigError(f"{served!r}: a backend has no flows by name; pass the flow itself")
        made = served if isinstance(served, Flow) else flow(served)
        found = ((name, REGISTRY.find(name)) for name in REGISTRY.names())
        messages = [
            (name, each)
            for name, each in found
            if each is not None and each.__module__ == "__main__" and "<" not in each.__qualname__
        ]
        modules = [name for name in _VALUES if name in sys.modules]
        try:
            code = code_dumps((messages, made))
            places = pickle.dumps(with_places(_Roots()))
            return cls(pack([modules, _flow_files_in(code), places, code]))
        except Exception as error:  # code of users may run while it is pickled
            reason = f"{type(error).__name__}: {error}"
            raise UnpicklableFlow(made.meta.name, type(made).__name__, reason) from error


class _Roots:
    """Unpickling it lets a process import the packages of flow files, if its machine has them."""

    def __reduce__(self) -> tuple[Any, ...]:
        # The others have noted places, and are found without `sys.path`.
        entries = {str(Path(entry).resolve()) for entry in sys.path}
        roots = sorted(entries.intersection(import_roots().values()))
        return (_append_roots, (roots,)) if roots else (tuple, ())


def _append_roots(roots: list[str]) -> None:
    sys.path += [root for root in roots if root not in sys.path and Path(root).is_dir()]


def _flow_files_in(code: bytes) -> list[list[str]]:
    """Return name, path and source of the flow files that pickled code names. A file that has been
    deleted since it was loaded is left out.
    """
    texts = {value for _, value, _ in pickletools.genops(code) if isinstance(value, str)}
    found = []
    for name, place in PLACES.items():
        if place.is_flow_file and name in texts and name in sys.modules:
            with suppress(FileNotFoundError):
                found.append([name, place.path, decode_source(Path(place.path).read_bytes())])
    return found


def load_flow(packed: Packed) -> Flow[Any, Any]:
    """Return the flow. Raises any error of importing its modules."""
    modules, files, places, code = unpack(packed)
    for module in modules:
        import_module(module)
    for file in files:
        _load_file(*file)
    # It comes from the program with the coordinator, which may run anything here.
    pickle.loads(places)  # noqa: S301  # makes the modules of flow files importable
    messages, loaded = pickle.loads(code)  # noqa: S301
    for name, cls in messages:
        register_message(cls, name=name)
    assert isinstance(loaded, Flow)
    return loaded


def _load_file(name: str, path: str, source: str) -> None:
    """Make the module of a flow file that this machine does not have."""
    if name in sys.modules or Path(path).exists():
        return
    module = ModuleType(name)
    module.__file__ = path
    module.__package__ = name.rpartition(".")[0]
    sys.modules[name] = module
    try:
        exec(compile(source, path, "exec"), vars(module))  # noqa: S102  # as in `load_flow`
    except BaseException:
        del sys.modules[name]
        raise
    PLACES[name] = Place(path, is_flow_file=True)
