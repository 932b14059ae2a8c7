"""The *orders* with which a `Worker`, in an actor's process, has its adapter call a method.

Each order is the name of that method, with the types of its arguments. mypy checks them against
both the calls in `_worker` and the methods in `_adapter`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.util.typed_kinds import NamedKind

if TYPE_CHECKING:
    from holon_actors.actors import ActorRef, Address
    from holon_actors.compat.thespian._pickling import Label
    from holon_actors.compat.thespian._worker import Recipe

READY: NamedKind[()] = NamedKind("ready")
DELIVER_PACKED: NamedKind[ActorRef[Any], bytes, bytes] = NamedKind("deliver_packed")
CREATE_PACKED: NamedKind[Recipe, str | None, Address] = NamedKind("create_packed")
WAKE_PACKED: NamedKind[float, Label, bytes] = NamedKind("wake_packed")
REPORT_FAILURE: NamedKind[Label, bytes, str, bytes] = NamedKind("report_failure")
HANDLE_DEAD_LETTERS: NamedKind[bool] = NamedKind("handle_dead_letters")
UPDATE_CAPABILITY: NamedKind[str, object] = NamedKind("update_capability")
SHUT_DOWN: NamedKind[()] = NamedKind("shut_down")
EXITING: NamedKind[()] = NamedKind("exiting")
LEAVE: NamedKind[bool] = NamedKind("leave")
PROCESS_ENDED: NamedKind[str] = NamedKind("process_ended")  # The adapter sends this to itself.
