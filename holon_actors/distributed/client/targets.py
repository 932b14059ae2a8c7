"""What a client knows of the flow of a job."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from holon_transports import CodecError

from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.packed import Packed, pack
from holon_actors.distributed.worker.offers import code_of
from holon_actors.flows import Flow, flow
from holon_actors.flows.as_data import composition_of
from holon_actors.flows.requirements import labels_of
from holon_actors.serving.hinted_classes import allow_hinted_classes

__all__ = ["Target", "target_of"]


@dataclass(frozen=True, slots=True)
class Target:
    """The fields of `OpenJob` that depend on the flow only."""

    name: str
    version: str | None = None
    repeatable: bool = True
    check: InputCheck | None = None
    requires: list[str] | None = None
    code: str = ""
    composition: Packed | None = None
    leaves: list[tuple[str, str | None]] | None = None


def target_of(served: Any, *, sends_code: bool) -> Target:
    """Return the target for a flow, a function or the name of a flow. Raises `ConfigError` for a
    composition that cannot travel, unless the workers are sent its code.
    """
    if isinstance(served, str):
        return Target(served)
    if type(served).__hash__ is None:
        return _target_of.__wrapped__(served, sends_code)
    return _target_of(served, sends_code)


@lru_cache(maxsize=256)
def _target_of(served: Any, sends_code: bool) -> Target:
    made = served if isinstance(served, Flow) else flow(served)
    meta = made.meta
    allow_hinted_classes(made)
    requires = sorted(labels_of(made)) or None
    # An invalid item of such a flow is a result like any other error.
    check = None if made.body.kind == "result" == meta.name else InputCheck(made)
    composition = None if sends_code else composition_of(made)
    if composition is None:
        code = "" if sends_code else code_of(made)
        return Target(meta.name, meta.version, not meta.at_most_once, check, requires, code)
    try:
        tree = pack(composition.tree)
    except CodecError as error:
        error.add_note(f"an argument in the composition {composition.text}")
        raise
    leaves = {(leaf.meta.name, leaf.meta.version): leaf for leaf in composition.leaves}
    code = ",".join(map(code_of, leaves.values()))
    repeatable = not composition.at_most_once
    return Target(composition.text, None, repeatable, check, requires, code, tree, list(leaves))
