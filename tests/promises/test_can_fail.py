"""Each promise is seen broken by a kernel that breaks it, so the checks are worth something."""

from __future__ import annotations

import re
from functools import partial
from typing import Any

import pytest

from holon_actors.actors.kernel.asks.deadlines import AskDeadlines
from holon_actors.actors.kernel.cells import cell_base, handling
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import BUSY
from holon_actors.actors.kernel.cells.registrations import Registrations
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.transitions import Lifecycle
from holon_actors.actors.kernel.mailbox import opened
from holon_actors.testing import SimulationFailure, explore
from tests.promises.test_local import scenario


def assert_noticed(text: str) -> None:
    with pytest.raises(SimulationFailure) as raised:
        explore(scenario, seeds=1_000, ask_cycles="ignore", shrink_s=0)
    failure = raised.value
    assert re.search(text, str(failure.error)), failure.error


def test_asks_that_overtake_tells_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def post_in_front(cell: Any, envelope: Any) -> None:
        if cell._queue:
            cell._queue.extendleft([envelope])
            cell._schedule()
        else:
            post(cell, envelope)

    post = Cell._post
    monkeypatch.setattr(Cell, "_post", post_in_front)
    assert_noticed("order: ")


def test_two_messages_at_a_time_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def conclude(cell: Any, item: Any, result: Any) -> None:
        concluded(cell, item, result)
        cell._flags &= ~BUSY

    concluded = handling.conclude
    monkeypatch.setattr(handling, "conclude", conclude)
    assert_noticed("took note .* while at")


def test_unread_messages_without_dead_letters_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def reject_asks_only(cell: Any, envelope: Any, ended: Any) -> None:
        if opened(envelope)[2] is not None:
            reject(cell, envelope, ended)

    reject = Cell._reject
    monkeypatch.setattr(Cell, "_reject", reject_asks_only)
    assert_noticed("is lost")


def test_a_restart_that_loses_the_mailbox_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def rebuild(lifecycle: Any) -> None:
        cell = lifecycle._cell
        while cell._queue:
            cell._queue.popleft()
        rebuilt(lifecycle)

    rebuilt = Lifecycle.start_instance
    monkeypatch.setattr(Lifecycle, "start_instance", rebuild)
    assert_noticed("is lost|timed out")


def test_a_failing_message_that_comes_again_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def failed(cell: Any, item: Any, error: BaseException) -> None:
        known(cell, item, error)
        if cell._processed < 1_000 and cell._queue is not None:
            cell._queue.extendleft([item])
            cell._processed += 1_000

    known = handling.failed
    monkeypatch.setattr(handling, "failed", failed)
    assert_noticed("has 2 outcomes|order: ")


def test_a_restart_that_changes_the_address_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def rebuild(lifecycle: Any) -> None:
        cell = lifecycle._cell
        cell._uid += 1_000_000_000
        rebuilt(lifecycle)

    rebuilt = Lifecycle.start_instance
    monkeypatch.setattr(Lifecycle, "start_instance", rebuild)
    assert_noticed("since its restart")


@pytest.mark.slow
def test_asks_without_a_time_limit_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    class Never:
        def add(self, *_: Any) -> None:
            """Forget it."""

        discard = add

    monkeypatch.setattr(AskDeadlines, "bucket", lambda self, limit: Never())
    assert_noticed("nothing is ready|never ended|took .* s")


def test_asks_that_outlive_their_actor_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cell_base, "reject_anywhere", lambda system, answer, error: None)
    assert_noticed("timed out, though its actor had ended")


def test_watchers_that_are_not_told_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def tell_end(registrations: Any, cell: Any, reason: str) -> None:
        registrations.watchers.clear()
        told(registrations, cell, reason)

    told = Registrations.announce_end
    monkeypatch.setattr(Registrations, "announce_end", tell_end)
    assert_noticed("was never told|ahead of the end")


def test_watchers_of_the_dead_that_are_not_told_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def add_watcher(cell: Any, watcher: Any) -> None:
        if cell.is_alive:
            added(cell, watcher)

    added = Cell._add_watcher
    monkeypatch.setattr(Cell, "_add_watcher", add_watcher)
    assert_noticed("was never told|ahead of the end")


def test_watchers_that_are_told_twice_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def signal(cell: Any, what: Any, sender: Any = None) -> None:
        signalled(cell, what, sender)
        signalled(cell, what, sender)

    signalled = Cell._signal
    monkeypatch.setattr(Cell, "_signal", signal)
    monkeypatch.setattr(Registrations, "expects", lambda self, signal: True)
    assert_noticed("which it does not watch")


def test_ends_that_overtake_messages_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Cell, "_signal", Cell._signal_now)
    assert_noticed("was told of the end of .* before Note")


def test_a_drained_actor_that_takes_later_messages_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def stop(cell: Any, *, drain: bool = False) -> None:
        cell.system.loop.call_later(0.1, partial(stopped, cell, drain=drain))

    stopped = Cell.stop
    monkeypatch.setattr(Cell, "stop", stop)
    assert_noticed("sent after its last")


def test_ends_that_are_told_too_late_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def signal(cell: Any, what: Any, sender: Any = None) -> None:
        cell.system.loop.call_later(0.1, signalled, cell, what, sender)

    signalled = Cell._signal
    monkeypatch.setattr(Cell, "_signal", signal)
    assert_noticed("ahead of the end")


def test_parents_that_end_before_their_children_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def stop_children(cell: Any) -> None:
        for child in tuple(cell.child_cells):
            child.lifecycle.stop("stopped")

    monkeypatch.setattr(transitions, "stop_children", stop_children)
    assert_noticed("ended before its child|outlives its parent|Items in the second set|==")
