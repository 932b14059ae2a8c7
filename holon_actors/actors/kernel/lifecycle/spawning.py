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

from holon_actors.actors.errors import ActorLimitReached, ActorStopped, NameTaken
from holon_actors.actors.kernel.address import check_name
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import ELSEWHERE
from holon_actors.actors.kernel.cells.state import ENDED
from holon_actors.actors.kernel.lifecycle import hooks, transitions
from holon_actors.actors.kernel.mailbox import Mailbox, Unbounded
from holon_actors.actors.kernel.remote_dispatcher import RemoteDispatcher
from holon_actors.actors.kernel.running import has_started
from holon_actors.actors.kernel.supervision import OneForOne, Strategy

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.placement.spec import Remote
    from holon_actors.actors.system import ActorSystem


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
    what the constructor of `cls` raises. For an actor on a thread, call `constructed` afterwards.
    """
    check_class(cls)
    system = parent.system
    name = options.name
    if name is not None:
        _check_free(parent, check_name(name))
    if system._live >= system.max_actors:
        _check_limit(parent)
    if parent._state in ENDED:
        raise ActorStopped(parent.address, "stopping")
    parent._check_new_child()

    kind = options.cell or _cell_kind(system, options.dispatcher)
    policy = options.supervision or _ONE_FOR_ONE
    mailbox = options.mailbox or _UNBOUNDED
    cell = kind(system, parent, name, cls, args, kwargs, mailbox, policy)
    children = parent._children
    if children is None:
        children = parent._children = {}
    key = cell._uid if name is None else name
    children[key] = cell
    system._live += 1
    if system._placed is not None:
        _note_child(parent, cell)
    if options.own_strategy is not None:
        transitions.set_own_strategy(cell, options.own_strategy)

    if options.is_deferred:
        transitions.defer(cell)
        return cell
    if cell._flags & ELSEWHERE:  # The cell makes its instance itself, for example in a thread.
        cell._construct()
        return cell
    try:
        hooks.build(cell)
    except BaseException:
        transitions.discard(cell)
        raise
    if cell._cls._has_started_hook:
        transitions.start(cell)
    return cell


def _note_child(parent: Cell, child: Cell) -> None:
    """Record a new child for the moves of its ancestors, present or future."""
    rare = parent._uncommon()
    # A `Supervisor` and a pool only replace children, which their next instance has too.
    if has_started(parent) and not (parent._cls._orders_children or parent._keeps_children()):
        rare.first_late_child = min(rare.first_late_child, child._uid)
    if rare.gate is not None:
        rare.gate.note_child(child)


def _cell_kind(system: ActorSystem, dispatcher: str | Remote) -> Callable[..., Cell]:
    """Return the factory for the cell. A `Remote` supplies its own, and the platform the others."""
    if isinstance(dispatcher, RemoteDispatcher):
        return dispatcher._cell_kind(system)
    return system._platform.cell_kind(dispatcher)


def constructed(cell: Cell) -> Cell:
    """Return an actor that was spawned. Wait for its constructor first, if that runs in a thread,
    and raise what it raises.
    """
    if cell._flags & ELSEWHERE:
        cell._wait_constructed()
    return cell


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


def _check_limit(parent: Cell) -> None:
    """Raise `ActorLimitReached` if the users' actors alone have reached the limit. The system's own
    actors are not limited.
    """
    system = parent.system
    if parent is not system._own and system._users_actors() >= system.max_actors:
        raise ActorLimitReached(parent.path, system.max_actors)


def _check_free(parent: Cell, name: str) -> None:
    if parent._child(name) is not None:
        raise NameTaken(f"{parent.path}/{name}")
