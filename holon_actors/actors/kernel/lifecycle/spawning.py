"""Creates an actor: checks its name and the limits, adds its cell to the tree, and constructs it.

The constructor runs within the call of `spawn`, so the caller gets its exception. A *deferred*
actor is different: it gets a cell now and an instance later, from an ordered start. Programs
may spawn actors by the million, so the usual case shares its default values and makes few calls.

A *cell* is the kernel's object for one actor. The *instance* is the object of the user's `Actor`
class. In an *ordered start*, siblings get their instances one after another, as the children of a
`Supervisor` do.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, get_origin

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.mailbox import Mailbox, Unbounded
from holon_actors.actors.kernel.remote_dispatcher import RemoteDispatcher
from holon_actors.actors.kernel.running import has_started
from holon_actors.actors.kernel.supervision import OneForOne, Strategy

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.placement.spec import Remote


_UNBOUNDED = Unbounded()
_ONE_FOR_ONE = OneForOne()


@dataclass(frozen=True, slots=True)
class Options:
    """The arguments of `spawn` apart from the class and the arguments of its constructor."""

    name: str | None = None
    mailbox: Mailbox | None = None
    dispatcher: str | Remote = "loop"
    supervision: Strategy | None = None
    cell: Callable[..., Cell] | None = None  # Creates the cell, in place of the dispatcher's class.
    is_deferred: bool = False  # Whether the actor gets its instance later, from an ordered start.
    own_strategy: Strategy | None = None  # A `Component` has this instead of its parent's strategy.


_DEFAULT = Options()


def options(
    name: str | None,
    mailbox: Mailbox | None,
    dispatcher: str | Remote,
    supervision: Strategy | None,
) -> Options:
    """Return the options as one value. The defaults are made only once."""
    if name is None and mailbox is None and dispatcher == "loop" and supervision is None:
        return _DEFAULT
    return Options(name, mailbox, dispatcher, supervision)


def spawn(
    parent: Cell,
    cls: type[Actor],
    args: tuple[Any, ...],
    kwargs: dict[str, Any] | None,
    options: Options,
) -> Cell:
    """Make a child of `parent`. Raises TypeError (if `cls` is no actor class), `ConfigError`,
    `NameTaken`, `InvalidAddress`, `ActorLimitReached`, `ActorStopped` (if the parent is ending), or
    what the constructor of `cls` raises. For an actor on a thread, call its `wait_constructed` too.
    """
    given: object = cls
    if not (isinstance(given, type) and hasattr(given, "_has_started_hook")):  # This saves a call.
        check_class(given)
    system = parent.system
    name = options.name
    parent.check_new_child(name)

    kind = options.cell
    if kind is None:
        where: Any = options.dispatcher
        is_remote = isinstance(where, RemoteDispatcher)
        kind = where._cell_kind(system) if is_remote else system._platform.cell_kind(where)
    policy = options.supervision or _ONE_FOR_ONE
    mailbox = options.mailbox or _UNBOUNDED
    cell = kind(system, parent, name, cls, args, kwargs, mailbox, policy)
    parent.adopt(cell)
    if system._placed is not None:
        _note_child(parent, cell)
    if options.own_strategy is not None:
        cell.failures.use_own_strategy(options.own_strategy)

    if options.is_deferred:
        cell.lifecycle.defer()
    else:
        cell.construct()
    return cell


def _note_child(parent: Cell, child: Cell) -> None:
    """Record a new child for the moves of its ancestors, present or future."""
    # A `Supervisor` and a pool only replace children, which their next instance has too.
    if has_started(parent) and not (parent.orders_children or parent.keeps_children):
        parent.side_work.note_late_child(child.uid)
    if parent.gate is not None:
        parent.gate.note_child(child)


def check_class(cls: Any) -> None:
    """Raise TypeError if `cls` is not a class of actors, and suggest what to write."""
    if not isinstance(cls, type) or not hasattr(cls, "_has_started_hook"):
        raise TypeError(_wrong_class_text(cls))


def _wrong_class_text(cls: Any) -> str:
    generic_class = get_origin(cls)
    if isinstance(generic_class, type):
        name = generic_class.__name__
        return f"spawn({name}[...]): leave out the type arguments; write spawn({name}, ...)"
    name = cls.__name__ if isinstance(cls, type) else type(cls).__name__
    if isinstance(cls, type):
        return f"spawn({name}): {name} is not derived from Actor; write class {name}(Actor)"
    if hasattr(cls, "_has_started_hook"):
        return (
            f"spawn({name}(...)): spawn creates the actor itself; write spawn({name}, ...), with "
            "the arguments of the constructor after the class"
        )
    return f"spawn({name} object): the first argument must be a class derived from Actor"
