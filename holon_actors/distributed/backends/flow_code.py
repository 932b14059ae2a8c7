"""The code of a flow, for clusters that have only Holon and the flow's libraries."""

from __future__ import annotations

import dis
import io
import pickle
import pickletools
import sys
import zlib
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from types import CodeType
from typing import Any

from holon_transports.codec import register_message
from holon_transports.codec.registry import REGISTRY

from holon_actors.distributed.backends.own_modules import Source, sources_of
from holon_actors.distributed.packed import Packed, pack, unpack
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, flow
from holon_actors.flows.combinators.failure import ResultBody
from holon_actors.interprocess import module_places
from holon_actors.interprocess.context_parts import code_pickler
from holon_actors.runtime import UnpicklableFlow
from holon_actors.serving.catalog import allow_hinted_classes
from holon_actors.util.forks import this_process


@dataclass(frozen=True, slots=True)
class FlowCode:
    """A pickled flow, with the message classes of the main script and the source of the program's
    own modules. Installed packages are sent by name: the cluster has to have them.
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
        allow_hinted_classes(made)
        if isinstance(made.body, ResultBody) and made.meta.name == made.body.kind:
            body = replace(made.body, takes_invalid_input=True)  # so an invalid item fails alone
            made = type(made)(body, made.given_meta, made.settings)
        try:
            code, named = _pickled((_script_classes(), made))
            return cls(pack([this_process(), _compressed(sources_of(named)), code]))
        except Exception as error:  # code of users may run while it is pickled
            reason = f"{type(error).__name__}: {error}"
            raise UnpicklableFlow(made.meta.name, type(made).__name__, reason) from error


@dataclass(frozen=True, slots=True)
class LoadedFlow:
    """A flow in a process of the cluster."""

    flow: Flow[Any, Any]
    classes: list[tuple[str, type]]  # of the main script, by wire name

    def register_classes(self) -> None:
        """Let values be decoded as these classes. Another script may have used the same names."""
        for name, cls in self.classes:
            if REGISTRY.find(name) is not cls:
                register_message(cls, name=name)


def sources_in(packed: Packed) -> tuple[Source, ...]:
    """Return the modules that must be importable before `load_flow`. The process that has sent the
    code needs none.
    """
    sender, sources, _ = unpack(packed)
    if sender == this_process():
        return ()
    # It comes from the program with the coordinator, which may run anything here.
    found: tuple[Source, ...] = pickle.loads(zlib.decompress(sources))  # noqa: S301
    return found


def load_flow(packed: Packed) -> LoadedFlow:
    """Return the flow. Raises any error of importing its modules."""
    _, _, code = unpack(packed)
    classes, made = pickle.loads(code)  # noqa: S301  # as in `sources_in`
    loaded = LoadedFlow(made, classes)
    loaded.register_classes()
    return loaded


def _script_classes() -> list[tuple[str, type]]:
    found = ((name, REGISTRY.find(name)) for name in REGISTRY.names())
    return [
        (name, each)
        for name, each in found
        if each is not None and each.__module__ == "__main__" and "<" not in each.__qualname__
    ]


@lru_cache(maxsize=16)
def _compressed(sources: tuple[Source, ...]) -> bytes:
    return zlib.compress(pickle.dumps(sources))


def _pickled(value: Any) -> tuple[bytes, set[str]]:
    """Return a pickle, and the names of the modules that it may need."""
    file = io.BytesIO()
    pickler = _pickler()(file, protocol=pickle.HIGHEST_PROTOCOL)
    pickler.imports = set()
    pickler.dump(value)
    code = file.getvalue()
    strings = {each for _, each, _ in pickletools.genops(code) if isinstance(each, str)}
    return code, (strings & sys.modules.keys()) | pickler.imports


@cache
def _pickler() -> Any:
    class FlowPickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        imports: set[str]  # of the functions that are pickled by value

        def reducer_override(self, value: Any) -> Any:
            if isinstance(value, CodeType):
                self.imports.update(_imports_of(value))
            elif isinstance(value, str) and type(value).__module__ == module_places.__name__:
                return str, (str(value),)  # the module has this name there, but may have moved
            return super().reducer_override(value)

    return FlowPickler


@lru_cache(maxsize=1_024)
def _imports_of(code: CodeType) -> tuple[str, ...]:
    found, module = [], ""
    for instruction in dis.get_instructions(code):
        if instruction.opname == "IMPORT_NAME":
            module = instruction.argval
            found.append(module)
        elif instruction.opname == "IMPORT_FROM":
            found.append(f"{module}.{instruction.argval}")
    return tuple(found)
