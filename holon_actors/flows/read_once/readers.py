"""Makes the input of each reader of a value.

A *reader* is an attempt, a branch, a predicate or a `tap`. In place of an iterator or a file it may
get a *stand-in*, which has its own position. The stand-in for a file is a *view*.

Readers *take turns*, as attempts do, or they are *branches*, which may read at the same time.
Readers that take turns get the real file, which is rewound between them. They get views of it only
if they *overlap*: after a timeout, the thread of an attempt may go on reading during the next one.

The *input of a reader* is the whole value that it gets. The *inputs in a value* are its iterators
and files. Each of these has an `InputSource`, which decides what the next reader gets in its place.
A `Substitution` puts those replacements into the value, for one reader.
"""

from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from functools import partial
from threading import RLock
from types import coroutine
from typing import Any

from holon_actors.flows.errors import FlowInputError, add_note
from holon_actors.flows.flow import Flow
from holon_actors.flows.read_once.containers import BranchCopy, Substitution, entries_of
from holon_actors.flows.read_once.hints import SCALARS
from holon_actors.flows.read_once.search import is_input, is_plain, search
from holon_actors.flows.read_once.sources import (
    InputSource,
    IteratorSource,
    needs_buffer,
    source_of,
)
from holon_actors.flows.stages import STAGE_THREAD, summary_of

# An async branch exchanges changes with the original containers whenever it is suspended. If its
# copies have more entries than this, they are written back only when the branch ends.
_EXCHANGED_ENTRIES_MAX = 200
_OWN_ERROR = "the input has raised this error, and can be read only once; retry what makes it"
_REPLACED = "the attempt has read an iterator in its input, and has put another in its place"


def readers_of(value: Any, label: str, flow: Flow[Any, Any] | None = None) -> Readers | None:
    """Return the readers of a value that take turns, or None if all can get it as it is. `flow` is
    the first of them.
    """
    if type(value) is Readers:
        return value  # The caller has made the readers already: see `Readers.peek`.
    flows = () if flow is None else (flow,)
    if type(value) in SCALARS or is_plain(value, flows):
        return None
    overlap = 0 if flow is None else summary_of(flow).abandons
    readers = Readers(value, label, overlap=overlap)
    return readers if readers.sources else None


def branches_of(value: Any, label: str, flows: Sequence[Flow[Any, Any]] = ()) -> Readers | None:
    """Like `readers_of`, for readers that may read at the same time."""
    if type(value) in SCALARS or is_plain(value, flows):
        return None
    readers = Readers(value, label, are_branches=True)
    return readers if readers.sources else None


def in_turn(
    value: Any, label: str, flow: Flow[Any, Any] | None = None
) -> tuple[Any, Callable[[], Any]]:
    """Return the input of a `tap` or a predicate, and a function that returns the next stage's."""
    readers = readers_of(value, label, flow)
    if readers is None:
        return value, lambda: value
    return readers.next(), readers.last


def may_be_used(value: Any) -> bool:
    """Return whether a value has an iterator or a file, which a reader that got the value itself
    may have used up, or may still be reading.
    """
    return not is_plain(value) and bool(search(value).inputs)


def has_iterator(value: Any) -> bool:
    """Return whether a value has an iterator that a reader would use up. Files do not count."""
    return not is_plain(value) and any(map(needs_buffer, search(value).inputs))


def have_common_input(values: Sequence[Any]) -> bool:
    """Return whether two of these values share an iterator or a file."""
    candidates = [value for value in values if not is_plain(value)]
    if len(candidates) < 2:
        return False
    ids: list[int] = []
    for value in candidates:
        ids += map(id, search(value).inputs)
    return len(set(ids)) < len(ids)


class Readers:
    """Makes the input of each reader of one value.

    `overlap` says which thread of an earlier reader may still be reading: 0 for none, `OWN_THREAD`
    for one that an async function has started itself, or `STAGE_THREAD` for that of a stage with
    thread isolation. It comes from `Summary.abandons`.
    """

    def __init__(
        self, value: Any, label: str, *, overlap: int = 0, are_branches: bool = False
    ) -> None:
        self._value = value
        self._label = label
        self._overlap = overlap
        self._are_branches = are_branches
        # The substitution that was made for the latest reader.
        self._latest: Substitution | None = None
        # The `Substitution.originals` of all substitutions that were made in place.
        self._originals: dict[int, tuple[Any, Any]] = {}
        # The inputs that `peek` has made, and `next` has not returned yet.
        self._peeked: list[Any] = []
        self._is_finished = False
        self._branches_started = 0
        self._lock = RLock()
        self.sources: list[InputSource] = []
        findings = search(value)
        for original in findings.inputs:
            source = source_of(original, label, overlaps=bool(overlap), are_branches=are_branches)
            if source is not None:
                self.sources.append(source)
        self._buffers = [source.buffer for source in self.sources if type(source) is IteratorSource]
        self._containers = findings.containers_around([source.original for source in self.sources])

    def next(self) -> Any:
        """Return the input of another reader."""
        if self._peeked:
            return self._peeked.pop()
        return self._substitute(lambda source: source.next())

    def peek(self) -> Any:
        """Return what `next` will return, without using it up.

        This `Readers` may then be passed to a combinator in place of the value. The combinator uses
        it instead of making its own: see `readers_of`.
        """
        self._peeked.append(self.next())
        return self._peeked[-1]

    def last(self, *, keeps_rewind: bool = True) -> Any:
        """Return the input of the last reader: the value itself, as far as that is still whole.
        With `keeps_rewind`, a file that the previous reader has moved backwards stays there.
        """
        self._is_finished = True
        return self._substitute(lambda source: source.last(keeps_rewind=keeps_rewind))

    def finish(self) -> None:
        """Note that no further reader will come. This carries out a delayed `close()`, and puts the
        inputs back into their containers, unless a stand-in has items left to replay.
        """
        if self._is_finished:
            return
        self._is_finished = True
        if self._are_branches:
            for source in self.sources:
                source.release()
        else:
            self._substitute(lambda source: source.finish())

    async def close_async_iterators(self) -> None:
        """Carry out the delayed `aclose()` of the iterators that no reader needs any more."""
        for buffer in self._buffers:
            await buffer.close_if_requested()

    def can_repeat(self, error: BaseException) -> bool:
        """Return whether another attempt would get the whole input. If not, `error` gets a note."""
        for buffer in self._buffers:
            if not buffer.has(0):
                reason = buffer.why_lost
            elif buffer.error is error:
                reason = _OWN_ERROR
            elif buffer.count and self._has_other_input():
                reason = _REPLACED
            else:
                continue
            add_note(error, f"not retried: {reason}")
            return False
        return True

    def _has_other_input(self) -> bool:
        """Return whether a reader has replaced a stand-in by an iterator that may be reading it."""
        assert self._latest is not None
        for _, container, keys in self._latest.filled:
            for part in map(entries_of(container).get, keys):
                if id(part) not in self._originals and is_input(part):
                    return True
        return False

    def new_branch(self, count: int) -> tuple[Any, Branch]:
        """Return the input of one of `count` branches, and its copies of containers."""
        with self._lock:
            reader_input = self.next()
            assert self._latest is not None
            branch = Branch(self._latest, self._label, self._lock)
            self._latest = None  # a stand-in keeps its input open while it is alive
            self._branches_started += 1
            if self._branches_started == count:
                self.finish()
        return reader_input, branch

    def _substitute(self, stand_in_of: Callable[[InputSource], Any]) -> Any:
        """Return the value with `stand_in_of(source)` in place of each input."""
        # The thread of an earlier attempt may still be running, and take a stand-in out of its
        # container only now. So that container stays as it is, and later readers get copies.
        may_be_in_use = self._overlap == STAGE_THREAD and self._latest is not None
        in_place = not (self._are_branches or may_be_in_use)
        stand_ins = {id(source.original): stand_in_of(source) for source in self.sources}
        substitution = Substitution(stand_ins, self._containers, self._originals, in_place=in_place)
        try:
            reader_input = substitution.apply(self._value)
        except RecursionError:
            reason = "the input is nested too deeply to share an iterator or a file in it"
            raise FlowInputError(self._label, None, f"{reason}; pass a list") from None
        if not self._are_branches:
            self._originals.update(substitution.originals)
        self._latest = substitution
        return reader_input


class Branch:
    """The copies of containers that one branch has."""

    def __init__(self, substitution: Substitution, label: str, lock: RLock) -> None:
        self._lock = lock
        self._copies = [
            BranchCopy(original, duplicate, substitution.originals, label)
            for original, duplicate, _ in substitution.filled
        ]

    def write_back(self) -> None:
        """Repeat the branch's changes in the originals. Raises `FlowInputError` for a conflict."""
        with self._lock:
            for branch_copy in self._copies:
                branch_copy.write_back()

    @coroutine
    def run(self, work: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
        """Await a branch. Other branches can run only while it is suspended, so exchanging changes
        at those points makes the copies behave like one container.
        """
        if not 0 < sum(map(len, self._copies)) <= _EXCHANGED_ENTRIES_MAX:
            return (yield from work.__await__())
        resume: Callable[[], Any] = partial(work.send, None)
        while True:
            with self._lock:
                for branch_copy in self._copies:
                    branch_copy.refresh()
            try:
                awaited = resume()
            except StopIteration as end:
                return end.value
            # A conflict stays, so the caller's `write_back` raises it when the branch has ended.
            with suppress(FlowInputError):
                self.write_back()
            try:
                resume = partial(work.send, (yield awaited))
            except BaseException as error:  # noqa: BLE001  # A cancellation is passed on too.
                resume = partial(work.throw, error)
