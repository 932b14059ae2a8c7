"""The fields of a cell: identity, place in the tree, state, and unread messages, which `cell`
handles.

All slots of a cell are here, and are few, because an idle actor must be small. Fields that few
actors need are in `rare_fields`. Only the kernel uses the fields. Other packages use the
properties and methods of a cell, and the functions of `backlog`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from contextvars import Context, ContextVar
from typing import TYPE_CHECKING, Any, ClassVar

from holon_actors.actors.errors import ActorStopped, MailboxFull
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.asks.thread_asks import reject_anywhere
from holon_actors.actors.kernel.cells.flags import BUSY, PAUSED, WAITING
from holon_actors.actors.kernel.cells.rare_fields import (
    LifecycleRecord,
    LimitRecord,
    OrderRecord,
    Phase,
    Rare,
)
from holon_actors.actors.kernel.cells.state import ENDED, TRANSITIONS, State
from holon_actors.actors.kernel.events import ActorEvent, ActorFailed
from holon_actors.actors.kernel.mailbox import (
    Mailbox,
    Queue,
    QueueBase,
    Unbounded,
    capacity_of,
    is_marker,
    make_queue,
    opened,
)
from holon_actors.actors.kernel.reasons import FAILED, KILLED, MAILBOX_FULL, STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.supervision import Directive, Strategy

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.kernel.cells.behaviours import MessageObserver
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.dispatcher import Dispatcher
    from holon_actors.actors.system import ActorSystem


class CellBase(ActorRef[Any]):
    """The fields of a cell, and what follows from them."""

    __slots__ = (
        "__weakref__",
        "_actor",
        "_args",
        "_attended",
        "_awaited",
        "_children",
        "_cls",
        "_context",
        "_current",
        "_dispatcher",
        "_first",
        "_flags",
        "_handler",
        "_kwargs",
        "_mailbox",
        "_name",
        "_observer",
        "_parent",
        "_policy",
        "_processed",
        "_queue",
        "_rare",
        "_reason",
        "_replied",
        "_scheduled",
        "_started_at",
        "_state",
        "_task",
        "_uid",
        "system",
    )

    is_guest: ClassVar[bool] = False  # see `guest_cell`

    def __init__(
        self,
        system: ActorSystem,
        parent: Cell | None,
        name: str | None,
        cls: type[Actor],
        args: tuple[Any, ...],
        kwargs: dict[str, Any] | None,
        mailbox: Mailbox,
        policy: Strategy,
    ) -> None:
        self.system = system
        self._parent = parent
        system._uid = self._uid = system._uid + 1
        self._name = name  # None if not given, see `name`
        self._cls = cls  # class and arguments are kept for restarts
        self._args = args
        self._kwargs = kwargs
        self._mailbox = mailbox
        self._policy = policy  # applied to this actor's children
        # The queue is made with the second message: many actors are idle, or handle one message and
        # end. The first message waits in `_first`, which is None if there is none. No item of a
        # queue is None.
        self._queue: Queue | None = None
        self._first: Any = None
        if type(mailbox) is not Unbounded:
            self._queue = make_queue(mailbox, self._key_failed)
        self._dispatcher: Dispatcher = system._dispatcher
        self._scheduled = False
        self._flags = 0
        self._state = State.RUNNING
        self._processed = 0
        self._current: Any = None  # the message that is being handled, as the queue held it
        self._started_at = 0.0  # when the current message of a BUSY actor started
        # Whether `after_batch` must run after each turn, for a waiting `send` or a receive timer.
        self._attended = False
        self._replied = False  # the current ask has got its reply, or will get it later
        self._task: Any = None  # what a BUSY actor is waiting for; has `cancel`
        self._awaited: Cell | None = (
            None  # the actor for which its handler waits in `ask` or `send`
        )
        self._context: Context | None = None  # of the instance, made when it is first needed
        self._children: dict[str | int, Cell] | None = None
        self._rare: Rare | None = None
        self._reason: str | None = None  # why the actor has ended, or is to end
        self._actor: Actor | None = None
        # The handler that `become` has set, or None for the actor's `receive`.
        self._handler: Callable[[Any, Any], Any] | None = None
        self._observer: MessageObserver | None = None  # while `holon trace` covers the actor

    # --- identity ---

    @property
    def name(self) -> str:
        """The last segment of the path. An actor without a given name is named after its class and
        uid.
        """
        if self._name is not None:
            return self._name
        kind = self._cls.__name__.strip("_").lower()
        return f"{kind if kind.isascii() else 'actor'}~{self._uid}"

    @property
    def path(self) -> str:
        segments: list[str] = []
        cell: CellBase | None = self
        while cell is not None:
            segments.append(cell.name)
            cell = cell._parent
        return "/" + "/".join(reversed(segments))

    # Where the cell is in the tree of its system. It is not the `path` of a guest.
    local_path = path

    @property
    def address(self) -> Address:
        return Address(self.system.name, self.path, self._uid, self.system.endpoint)

    @property
    def is_alive(self) -> bool:
        return self._state not in ENDED

    def __hash__(self) -> int:
        return hash(self._uid)

    def __eq__(self, other: object) -> bool:
        # There is one cell for each address, so another cell is another actor.
        return self is other or (not isinstance(other, CellBase) and super().__eq__(other))

    def _child(self, name: str) -> Cell | None:
        """Return the living child of this name. Children without a given name are kept by uid."""
        children = self._children
        if not children:
            return None
        found = children.get(name)
        if found is None and "~" in name:
            uid = name.rpartition("~")[2]
            found = children.get(int(uid)) if uid.isdecimal() else None
            return found if found is not None and found.name == name else None
        return found

    def _ordered_children(self) -> tuple[Cell, ...]:
        """Return the children in start order. For a `Supervisor` that is the order of its list."""
        children = tuple((self._children or {}).values())
        if not self._cls._orders_children:
            return children
        return tuple(sorted(children, key=lambda child: child._order.position))

    def _is_above(self, ref: ActorRef[Any]) -> bool:
        """Return whether a reference is that of a descendant."""
        ancestor = ref._parent if isinstance(ref, CellBase) else None
        while ancestor is not None and ancestor is not self:
            ancestor = ancestor._parent
        return ancestor is self

    # --- state ---

    @property
    def _failure(self) -> BaseException | None:
        """The error that has ended the actor, or None if it has not failed."""
        rare = self._rare
        if rare is None or not (self._reason == FAILED or rare.lifecycle.escalated):
            return None
        return rare.lifecycle.error

    def _ended_error(self) -> ActorStopped:
        """Return the error for callers who wait for this actor, which has ended."""
        return ActorStopped(self.address, self._reason or STOPPED, self._failure)

    def _become(self, state: State) -> None:
        assert state in TRANSITIONS[self._state], f"{self.path}: {self._state} -> {state}"
        self._state = state
        if state is State.RUNNING:
            self._flags &= ~PAUSED
        else:
            self._flags |= PAUSED
        if self._rare is not None and self._rare.order.observers:
            self._rare.order.notify_observers()

    def _next_context(self) -> Context:
        """Return the context variables of the instance, for its next handler or hook.

        It is a copy, which replaces the previous context: that may still be entered, by the code
        that starts a task or by an abandoned thread.
        """
        previous = self.system._context if self._context is None else self._context
        context = self._context = previous.copy()
        return context

    def _interruption(self) -> ActorStopped:
        """Return the error for an ask whose handler is cancelled or abandoned."""
        if self._reason is None:
            return self._restarted_error()
        return ActorStopped(self.address, KILLED)

    def _restarted_error(self) -> ActorStopped:
        cause = None if self._rare is None else self._rare.lifecycle.cause
        return ActorStopped(self.address, "restarted", None if cause is None else cause[0])

    def _uncommon(self) -> Rare:
        rare = self._rare
        if rare is None:
            with self._dispatcher.lock:  # the actor's own thread may need it at the same moment
                rare = self._rare
                if rare is None:
                    rare = self._rare = Rare()
        return rare

    @property
    def _lifecycle(self) -> LifecycleRecord:
        return self._uncommon().lifecycle

    @property
    def _order(self) -> OrderRecord:
        return self._uncommon().order

    @property
    def _limit(self) -> LimitRecord:
        return self._uncommon().limit

    def _key_failed(self, error: BaseException, message: Any) -> None:
        """Report that the user's key function has raised for a message. The message was queued all
        the same.
        """
        # Otherwise a subscriber with such a key would cause reports for ever.
        if not isinstance(message, ActorEvent) and self._state is not State.STOPPED:
            failed = ActorFailed(self, error, message, Directive.RESUME)
            self.system._on_loop(self.system._publish_failure, failed)

    # --- for other packages ---

    @property
    def uid(self) -> int:
        """The number of the actor in its system."""
        return self._uid

    @property
    def actor_class(self) -> type[Actor]:
        """The class of the instance."""
        return self._cls

    @property
    def instance(self) -> Actor | None:
        """The instance, or None before it is built and after it has ended."""
        return self._actor

    @property
    def parent_cell(self) -> Cell | None:
        """The parent, or None for a guardian."""
        return self._parent

    @property
    def child_cells(self) -> Collection[Cell]:
        """A view of the children. `_ordered_children` has them in start order."""
        return self._children.values() if self._children else ()

    @property
    def has_children_elsewhere(self) -> bool:
        """True if its instance has children in another process, which are no `child_cells`."""
        return False

    @property
    def dispatcher(self) -> Dispatcher:
        """The dispatcher that gives the actor its turns."""
        return self._dispatcher

    @property
    def state(self) -> State:
        """The state of the actor."""
        return self._state

    @property
    def state_name(self) -> str:
        """The state as `ActorSnapshot` shows it."""
        return self._state.value

    @property
    def node(self) -> str | None:
        """The host of an actor whose instance runs on another node, or None."""
        return None

    @property
    def has_stopped(self) -> bool:
        """True once the actor has ended, with its last hook."""
        return self._state is State.STOPPED

    @property
    def stop_reason(self) -> str | None:
        """Why the actor has ended, or is to end. None until a stop is requested."""
        return self._reason

    @property
    def is_ending(self) -> bool:
        """True if the instance is to end, by a stop or a restart."""
        return self._reason is not None or (
            self._rare is not None and self._rare.lifecycle.phase is Phase.RETIRING
        )

    @property
    def is_busy(self) -> bool:
        """True while a handler or hook waits, or runs in a thread."""
        return bool(self._flags & BUSY)

    @property
    def awaits_restart(self) -> bool:
        """True while the actor waits for its turn in an ordered start or restart."""
        return bool(self._flags & WAITING)

    @property
    def task(self) -> Any:
        """What a busy actor waits for, or None."""
        return self._task

    @property
    def current_item(self) -> Any:
        """The message that is being handled, as the queue held it, or None."""
        return self._current

    @property
    def has_replied(self) -> bool:
        """True if the current ask has its reply, or gets it later."""
        return self._replied

    @property
    def processed(self) -> int:
        """The number of messages that the actor has taken."""
        return self._processed

    @property
    def restarts(self) -> int:
        """The number of completed restarts."""
        return 0 if self._rare is None else self._rare.lifecycle.restarts

    @property
    def generation(self) -> int:
        """The number of instances that were replaced."""
        return 0 if self._rare is None else self._rare.lifecycle.generation

    @property
    def capacity(self) -> int | None:
        """The most messages that the mailbox accepts, or None without a limit."""
        return capacity_of(self._queue)

    @property
    def has_backpressure(self) -> bool:
        """True if `send` waits while the mailbox is full."""
        return isinstance(self._queue, QueueBase) and self._queue.waits

    def renumber(self, uid: int) -> None:
        """Give a new, named actor the uid by which another process has addressed it."""
        self._uid = uid

    def set_variable(self, variable: ContextVar[Any], value: object) -> None:
        """Set a context variable for the next handlers, if the instance has a context yet."""
        if self._context is not None:
            self._next_context().run(variable.set, value)

    def note_watch(self, ref: ActorRef[Any]) -> None:
        """Expect a `Terminated` of `ref`."""
        self._uncommon().watching[ref] = None

    def forget_watch(self, ref: ActorRef[Any]) -> None:
        """Undo `note_watch`."""
        self._uncommon().watching.pop(ref, None)

    @property
    def depth(self) -> int:
        """The number of unread messages."""
        return len(self._queue) if self._queue else int(self._first is not None)

    @property
    def load(self) -> int:
        """The number of unread messages, and the one that is being handled."""
        return self.depth + (1 if self._flags & BUSY else 0)

    @property
    def has_work(self) -> bool:
        """True if a message is unread, stashed or being handled, or a reply is deferred."""
        rare = self._rare
        return bool(self.load or (rare is not None and (rare.stash or rare.deferred)))


# The unread messages of an actor: the first message, the queue, and messages that found no space.
#
# An actor gets its queue with its second message. The very first message waits in a slot of the
# cell, because many actors never get another. Other threads may call `tell` meanwhile, so the queue
# is made and removed under the dispatcher's lock.


def first_queue(cell: Cell, item: Any) -> Queue | None:
    """Return the queue for an item whose actor had none. Returns None if the item has been dealt
    with: as the actor's first message, or as a dead letter.
    """
    with cell._dispatcher.lock:  # against other threads in here, and the end of the actor
        ended = cell._state is State.STOPPED
        if not ended:
            first = cell._first is None and not (cell._flags or cell._processed)
            if cell._queue is not None or not first:
                return spill(cell)
            cell._first = item
    if ended:
        message, sender, reply = opened(item)
        if reply is None:
            cell.system.dead_letter(message, sender, cell, cell._reason or STOPPED)
        else:
            reject_anywhere(cell.system, reply, cell._ended_error())
    else:
        cell._schedule()
    return None


def spill(cell: Cell) -> Queue:
    """Return the queue, made if needed, with the first message in it. Call it with the dispatcher's
    lock held.
    """
    if cell._queue is None:
        cell._queue = deque()
    if cell._first is not None:
        cell._queue.append(cell._first)
        cell._first = None
    return cell._queue


def take_first(cell: Cell) -> Any:
    """Take the first message out of its slot. Returns None if the slot is empty."""
    with cell._dispatcher.lock:
        item, cell._first = cell._first, None
        return item


def take_unread(cell: Cell) -> tuple[Any, Queue | None]:
    """Take the first message and the queue away from an actor that ends. Nothing is left behind."""
    with cell._dispatcher.lock:
        first, cell._first = cell._first, None
        queue, cell._queue = cell._queue, None
    return first, queue


def refuse(cell: Cell, item: Any) -> None:
    """Reject an item, not always the newest, for which the mailbox has no space. A marker that was
    the oldest item is due, as no message is left before it.
    """
    if is_marker(item):
        cell.system._on_loop(cell._reach, item)
        return
    message, sender, reply = opened(item)
    if reply is None:
        cell.system.dead_letter(message, sender, cell, MAILBOX_FULL)
    else:
        full = MailboxFull(cell.address, capacity_of(cell._queue) or 0)
        reject_anywhere(cell.system, reply, full)
