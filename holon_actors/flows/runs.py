"""Gives each run of a function a key that is the same in every attempt, outside of jobs.

A *run* is one call of a function, of a `retry`, of a branch, or of a flow on one item. Runs form a
tree, whose root is made by the outermost layer that may retry: a `retry`, an engine's
`ErrorRecovery`, a consumer, a router, a coordinator, or a client that sends an idempotency key.
Without such a layer there is no tree, and nothing here costs time.

A run's key is a digest of its parent's key, its name, and how many runs of that name came before it
in this attempt. So it does not depend on what an earlier stage returns.

A later attempt may have fewer items, as when it loads only the events that are still unsent. An
item must not get the key of another one then. So the name of an item includes its `repr`, and so
does that of a flow which a function calls in its own code.

Keys are computed only when code asks for one, or when a run goes to another process.
"""

import os
import re
import threading
from collections.abc import Awaitable, Callable
from contextvars import Context, ContextVar, Token, copy_context
from reprlib import Repr
from typing import Any

from holon_actors.flows.errors import final_error

Call = Callable[[Any], Any]

_NO_INPUT: Any = object()
# The key of a run that cannot be told from an earlier one, and of all runs within it.
_AMBIGUOUS = ""
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
_SAME_INPUTS = (
    "flows.idempotency_key() cannot tell this input from an earlier one, so a retry could mix up"
    " their keys: pass an id in place of the object, or give its class a __repr__ with the id"
)

_lock = threading.Lock()


class Run:
    """One run in one attempt. A root without a `name` gets a random key."""

    # The fields that most runs never set have their defaults here, which makes a run cheap.
    _input: Any = _NO_INPUT
    _key: str | None = None
    _first_attempt: Run | None = None
    _counts: dict[str, int] | None = None  # How many inner runs of each name have got a key.
    _is_function = False
    # A task or an actor that a function starts keeps the run in its context after this.
    has_ended = False

    def __init__(self, parent: Run | None = None, name: object = None) -> None:
        self._parent = parent
        self._name = name

    @classmethod
    def with_key(cls, key: str) -> Run:
        """Return a run whose key another process has computed."""
        run = cls()
        run._key = key
        return run

    @classmethod
    def of_task(cls, job_key: str, position: object, item: Any) -> Run:
        """Return the run of a task on a cluster. A retry of the whole job may have other items."""
        run = cls(None, (job_key, position))
        run._input = item
        return run

    def inner(self, name: str, value: Any, *, is_item: bool = False) -> Run:
        """Return a run within this one, on the input `value`."""
        run = Run(self, name)
        if is_item or self._is_function:
            run._input = value
        return run

    def next_attempt(self) -> Run:
        """Return this run for another attempt: it has the same key, but no inner runs yet."""
        attempt = Run()
        attempt._first_attempt = self._first_attempt or self
        return attempt

    def take_key(self) -> str:
        """Return the key for the user's code. Raises `ConfigError`, which nothing retries."""
        key = self.find_key()
        if key == _AMBIGUOUS:
            raise final_error(_SAME_INPUTS)
        return key

    def find_key(self) -> str:
        """Return the key, which the first call computes."""
        if self._first_attempt is not None:
            return self._first_attempt.find_key()
        if self._key is not None:
            return self._key
        parent_key = "root" if self._parent is None else self._parent.find_key()
        described_input = "" if self._input is _NO_INPUT else _describer.repr(self._input)
        # An object that is loaded again in the next attempt has another address.
        described_input, address_count = _ADDRESS.subn("", described_input)
        name = f"{self._name!r} {described_input}"
        with _lock:
            if self._key is None:
                self._key = self._make_key(parent_key, name, is_vague=address_count > 0)
        return self._key

    def _make_key(self, parent_key: str, name: str, *, is_vague: bool) -> str:
        from hashlib import sha256  # noqa: PLC0415  # slow to import

        if self._name is None:
            return random_key()
        earlier_count = 0 if self._parent is None else self._parent._count_inner(name)
        if parent_key == _AMBIGUOUS or (is_vague and earlier_count):
            return _AMBIGUOUS
        return sha256(ascii((parent_key, name, earlier_count)).encode()).hexdigest()[:32]

    def _count_inner(self, name: str) -> int:
        """Count an inner run, and return how many of its name came before it."""
        if self._counts is None:
            self._counts = {}
        earlier_count = self._counts.get(name, 0)
        self._counts[name] = earlier_count + 1
        return earlier_count


class _Describer(Repr):
    """A `repr` with sorted sets and dicts, which reads only the start of a large container."""

    def __init__(self) -> None:
        super().__init__()
        self.maxlevel = 5
        self.maxdict = self.maxlist = self.maxtuple = self.maxset = self.maxfrozenset = 64
        self.maxstring = self.maxlong = self.maxother = 10_000

    repr_bytes = Repr.repr_str  # It shortens the value before it takes its `repr`.


_describer = _Describer()
current_run: ContextVar[Run | None] = ContextVar("holon_run", default=None)


def random_key() -> str:
    """Return a key that no other call gets."""
    return os.urandom(16).hex()  # a simulation replaces `os.urandom`


def new_retried_run(name: str, value: Any) -> Run:
    """Return the first attempt of a layer that may retry a flow."""
    outer = current_run.get()
    return Run() if outer is None or outer.has_ended else outer.inner(name, value)


def find_inner_key(name: str, value: Any) -> str | None:
    """Return the key of a run in another process, or None if nothing here may retry it."""
    outer = current_run.get()
    if outer is None or outer.has_ended:
        return None
    return outer.inner(name, value).find_key()


def context_with(run: Run) -> Context:
    """Return a copy of the current context, with another run."""
    context = copy_context()
    context.run(current_run.set, run)
    return context


def enter_item(name: str, item: Any) -> None:
    """Make the run of an item the current one, in a context that belongs to that item."""
    outer = current_run.get()
    if outer is not None and not outer.has_ended:
        current_run.set(outer.inner(name, item, is_item=True))


def leave(token: Token[Run | None]) -> None:
    """Make the outer run the current one again."""
    try:  # `suppress` would take longer than all the rest of a run.
        current_run.reset(token)
    except ValueError:  # The garbage collector closes a coroutine in any context.
        pass


def call_function(outer: Run, name: str, call: Call, value: Any) -> Any:
    """Call a sync function as a run within `outer`."""
    if outer.has_ended:
        return call(value)
    run = _function_run(outer, name, value)
    token = current_run.set(run)
    try:
        return call(value)
    finally:
        run.has_ended = True
        current_run.reset(token)


async def await_function(outer: Run, name: str, call: Call, value: Any) -> Any:
    """Call an async function as a run within `outer`."""
    if outer.has_ended:
        return await call(value)
    run = _function_run(outer, name, value)
    token = current_run.set(run)
    try:
        return await call(value)
    finally:
        run.has_ended = True
        leave(token)


def _function_run(outer: Run, name: str, value: Any) -> Run:
    run = outer.inner(name, value)
    run._is_function = True
    return run


def as_inner_runs(call: Call, name: str, *, is_async: bool, is_item: bool = False) -> Call:
    """Return the callable of a branch or of an item's flow as one that has a run of its own."""

    def run(value: Any) -> Any:
        outer = current_run.get()
        if outer is None or outer.has_ended:
            return call(value)
        inner = outer.inner(name, value, is_item=is_item)
        return _await_in(inner, call, value) if is_async else _call_in(inner, call, value)

    return run


def _call_in(run: Run, call: Call, value: Any) -> Any:
    token = current_run.set(run)
    try:
        return call(value)
    finally:
        current_run.reset(token)


async def _await_in(run: Run, call: Callable[[Any], Awaitable[Any]], value: Any) -> Any:
    token = current_run.set(run)
    try:
        return await call(value)
    finally:
        leave(token)
