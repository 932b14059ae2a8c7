"""The queues of mailboxes, as plain values, and a queue that a user could write."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors import (
    ActorSystem,
    Bounded,
    ConfigError,
    MailboxFull,
    Priority,
    Unbounded,
)
from holon_actors.actors.kernel.mailbox import Queue, make_queue, put_marker
from tests.actors.kit import Scripted, iterate_until


def envelope(message: Any) -> tuple[Any, None, None]:
    return (message, None, None)


def marker(name: str) -> tuple[str, None, None, None]:
    return (name, None, None, None)


def drained(queue: Queue) -> list[Any]:
    return [queue.popleft()[0] for _ in range(len(queue))]


@given(st.lists(st.integers()))
def test_an_unbounded_queue_refuses_nothing_and_keeps_order(messages: list[int]) -> None:
    queue = make_queue(Unbounded())
    assert all(queue.append(envelope(m)) is None for m in messages)
    assert drained(queue) == messages


@given(st.lists(st.integers()), st.integers(1, 5), st.sampled_from(["fail", "drop-new"]))
def test_a_bounded_queue_refuses_the_newest(messages: list[int], room: int, how: Any) -> None:
    queue = make_queue(Bounded(room, how))
    refused = [r[0] for m in messages if (r := queue.append(envelope(m))) is not None]
    assert refused == messages[room:]
    assert drained(queue) == messages[:room]


@given(st.lists(st.integers()), st.integers(1, 5))
def test_drop_old_gives_up_the_oldest(messages: list[int], room: int) -> None:
    queue = make_queue(Bounded(room, "drop-old"))
    refused = [r[0] for m in messages if (r := queue.append(envelope(m))) is not None]
    kept = drained(queue)
    assert kept == messages[-room:]
    assert refused + kept == messages


@given(st.lists(st.tuples(st.integers(0, 3), st.integers())))
def test_a_priority_queue_sorts_by_key_and_keeps_equals_in_order(
    messages: list[tuple[int, int]],
) -> None:
    queue = make_queue(Priority(lambda message: message[0]))
    for message in messages:
        queue.append(envelope(message))
    assert drained(queue) == sorted(messages, key=lambda message: message[0])


def test_a_priority_queue_with_a_capacity_refuses_the_newest() -> None:
    queue = make_queue(Priority(lambda message: message, capacity=2))
    assert queue.append(envelope(5)) is None
    assert queue.append(envelope(6)) is None
    refused = queue.append(envelope(1))
    assert refused is not None
    assert refused[0] == 1
    assert drained(queue) == [5, 6]


@given(st.lists(st.one_of(st.integers(0, 3), st.sampled_from(["text", None, 2.5]))))
def test_keys_that_raise_or_do_not_compare_lose_no_message(messages: list[Any]) -> None:
    def key(message: Any) -> Any:
        if message is None:
            raise ValueError("no key")
        return message

    queue = make_queue(Priority(key))
    for message in messages:
        assert queue.append(envelope(message)) is None
    assert sorted(map(repr, drained(queue))) == sorted(map(repr, messages))


def test_keys_that_raise_come_last() -> None:
    queue = make_queue(Priority(lambda message: 10 // message))
    for message in (0, 5, 10):
        queue.append(envelope(message))
    assert drained(queue) == [10, 5, 0]


@pytest.mark.parametrize("spec", [Unbounded(), Bounded(2), Priority(lambda message: 0)])
def test_items_put_back_come_first_in_their_old_order(spec: Any) -> None:
    queue = make_queue(spec)
    queue.append(envelope(3))
    queue.extendleft([envelope(2), envelope(1)])  # last first, as to a deque
    assert drained(queue) == [1, 2, 3]


@pytest.mark.parametrize("spec", [Unbounded(), Bounded(9), Priority(lambda message: message)])
def test_looking_at_a_queue_takes_nothing(spec: Any) -> None:
    queue = make_queue(spec)
    for message in (1, 2, 3):
        queue.append(envelope(message))
    assert [e[0] for e in queue] == [1, 2, 3]
    assert len(queue) == 3


MARKABLE = [
    Unbounded(),
    Bounded(3),
    Bounded(3, "drop-new"),
    Bounded(3, "drop-old"),
    Priority(lambda message: message),
    Priority(lambda message: message, capacity=3),
]


@pytest.mark.parametrize("spec", MARKABLE)
def test_a_marker_has_room_in_a_full_queue_and_leaves_after_what_was_there(spec: Any) -> None:
    queue = make_queue(spec)
    for message in (3, 1, 2):
        queue.append(envelope(message))
    assert put_marker(queue, marker("mark"), last=False) is None
    assert drained(queue)[3] == "mark"


@pytest.mark.parametrize("spec", MARKABLE)
def test_nothing_that_comes_after_the_last_marker_leaves_before_it(spec: Any) -> None:
    queue = make_queue(spec)
    for message in (3, 2):
        queue.append(envelope(message))
    put_marker(queue, marker("last"), last=True)
    for message in (1, 9, 0):
        queue.append(envelope(message))
    items = drained(queue)
    assert sorted(items[:2]) == [2, 3]
    assert items[2] == "last"


def test_urgent_messages_overtake_a_marker_in_a_priority_queue() -> None:
    queue = make_queue(Priority(lambda message: message))
    queue.append(envelope(5))
    put_marker(queue, marker("mark"), last=False)
    for message in (6, 5, 4):
        queue.append(envelope(message))
    assert drained(queue) == [4, 5, "mark", 5, 6]


@pytest.mark.parametrize("spec", MARKABLE)
def test_items_put_back_still_come_before_the_last_marker(spec: Any) -> None:
    queue = make_queue(spec)
    queue.append(envelope(1))
    put_marker(queue, marker("last"), last=True)
    queue.extendleft([envelope(2)])
    items = drained(queue)
    assert sorted(items[:2]) == [1, 2]
    assert items[2] == "last"


def test_a_marker_comes_after_keys_that_do_not_compare() -> None:
    queue = make_queue(Priority(lambda message: message))
    for message in (1, "text", None):
        queue.append(envelope(message))
    put_marker(queue, marker("mark"), last=False)
    queue.append(envelope(2))
    assert drained(queue)[-1] == "mark"
    put_marker(queue, marker("alone"), last=False)
    assert drained(queue) == ["alone"]


class FiveMethods:
    """A queue as it could be written before `QueueBase`: only what `Queue` declares."""

    def __init__(self) -> None:
        self.items: list[Any] = []

    def append(self, item: Any, /) -> Any:
        if len(self.items) == 3:
            return item
        self.items.append(item)
        return None

    def popleft(self) -> Any:
        return self.items.pop(0)

    def extendleft(self, items: Iterable[Any], /) -> None:
        for item in items:
            self.items.insert(0, item)

    def __len__(self) -> int:
        return len(self.items)

    def __iter__(self) -> Iterator[Any]:
        return iter(tuple(self.items))


async def test_a_queue_with_the_five_methods_only_is_enough(system: ActorSystem) -> None:
    def set_aside_first(me: Any, message: Any, sender: Any) -> Any:
        if message == 1 and 3 not in seen:
            me.stash()
        else:
            seen.append(message)
        if message == 3:
            me.unstash_all()
        return message

    seen: list[Any] = []
    ref: Any = system.spawn(Scripted, set_aside_first)
    ref._queue = FiveMethods()
    for message in (1, 2, 3, 4):
        ref.tell(message)  # there is no room for the last one
    with pytest.raises(MailboxFull):
        await ref.ask(5)
    (snapshot,) = (s for s in system.snapshot() if s.path == ref.path)
    assert snapshot.mailbox_depth == 3
    assert snapshot.oldest_age == pytest.approx(0, abs=1)
    await iterate_until(lambda: seen == [2, 3, 1])
    await ref.send(6)
    assert await ref.ask(7) == 7
    assert seen == [2, 3, 1, 6, 7]


@pytest.mark.parametrize(
    "make",
    [
        lambda: Unbounded(high_water=0),
        lambda: Bounded(0),
        lambda: Bounded(-1),
        lambda: Bounded(1, "drop-all"),  # type: ignore[arg-type]
        lambda: Priority(7),  # type: ignore[arg-type]
        lambda: Priority(len, capacity=0),
        lambda: make_queue("bounded"),  # type: ignore[arg-type]
    ],
)
def test_invalid_mailboxes_are_refused(make: Callable[[], object]) -> None:
    with pytest.raises(ConfigError):
        make()
