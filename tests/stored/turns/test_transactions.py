"""What a caller of a stored actor may see, and what a failure undoes."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from holon_actors import ActorStopped, ActorSystem, CodecError, StoredActor, handler
from holon_actors.actors.kernel.streams import writing
from tests.stored.kit import Account, find_outcome, simulated

pytestmark = pytest.mark.slow


class Teller(Account):
    """Has one method for each way in which a state can reach a caller."""

    def __init__(self, key):
        self.waiting = []
        self.asks_count = 0

    @handler
    def count_asks(self) -> int:
        """Count in an attribute, which only a restart resets."""
        self.asks_count += 1
        return self.asks_count

    @handler
    def show_by_result(self) -> list[str]:
        return self.state.notes

    @handler
    async def show_after_wait(self) -> list[str]:
        await asyncio.sleep(0.01)
        return self.state.notes

    @handler
    def show_by_error(self) -> None:
        raise PermissionError(self.state.notes)

    @handler
    def show_early(self) -> list[str]:
        self.reply(self.state.notes)

    @handler
    def show_deferred(self) -> list[str]:
        self.defer_reply().send(self.state.notes)

    @handler(concurrent=4)
    async def show_beside(self) -> list[str]:
        return self.state.notes

    @handler(concurrent=4)
    async def show_by_error_beside(self) -> None:
        raise PermissionError(self.state.notes)

    @handler
    def show_by_stream(self):
        yield self.state.notes

    @handler
    async def fail(self, cents: int, error: str, wait_s: float = 0, saves: bool = False) -> None:
        self.state.cents += cents
        if saves:
            await self.save()
            self.state.cents += 1_000
        await asyncio.sleep(wait_s)
        raise {"declared": PermissionError, "bug": KeyError}[error]

    @handler
    async def reply_then_fail(self) -> int:
        self.state.cents += 1
        self.reply(self.state.cents)
        self.state.cents += 1_000
        await asyncio.sleep(30)
        raise PermissionError

    @handler(concurrent=4)
    async def add_beside(self, first: int, second: int, fails: bool = False) -> int:
        self.state.cents += first
        await asyncio.sleep(1)
        self.state.cents += second
        if fails:
            raise PermissionError
        return self.state.cents

    @handler(concurrent=4)
    async def count_up(self, items: int) -> AsyncIterator[int]:
        for _ in range(items):
            self.state.cents += 1
            yield self.state.cents


class QuickTeller(Teller, save_every=10):
    pass


WAYS = ["result", "after_wait", "error", "early", "deferred", "beside", "error_beside", "stream"]


async def read_notes(ref, way):
    if way == "stream":
        (notes,) = [item async for item in ref.stream(Teller.show_by_stream(), timeout=60)]
        return notes
    method = getattr(Teller, f"show_{way}", None) or getattr(Teller, f"show_by_{way}")
    outcome = await find_outcome(ref.ask(method(), timeout=60))
    return outcome.args[0] if isinstance(outcome, PermissionError) else outcome


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("is_local", [False, True], ids=["remote", "local"])
@simulated
async def test_an_output_waits_for_the_store_and_shows_the_state_of_its_turn(bank, way, is_local):
    host = await bank.host(Teller)
    teller = (host if is_local else bank.caller).cluster.ref(Teller, "ada")
    await teller.ask(Teller.add(0))
    bank.sim.network.hold("a", "store")
    teller.tell(Teller.note("first"))
    reading = asyncio.ensure_future(read_notes(teller, way))
    await asyncio.sleep(1)
    teller.tell(Teller.note("second"))
    await asyncio.sleep(1)
    assert not reading.done()
    bank.sim.network.release("a", "store")
    assert await reading == ["first"]


@pytest.mark.parametrize("way", WAYS)
@simulated
async def test_with_save_every_no_output_waits(bank, way):
    await bank.host(QuickTeller)
    teller = bank.ref(QuickTeller)
    await teller.ask(Teller.add(0))
    with bank.holding_commits():
        teller.tell(Teller.note("first"))
        await asyncio.sleep(15)
        assert await read_notes(teller, way) == ["first"]


@pytest.mark.parametrize("way", WAYS)
@simulated
async def test_an_output_that_has_seen_a_lost_change_fails(bank, way):
    await bank.host(Teller)
    await bank.ref(Teller).ask(Teller.add(1))
    earlier_rows = bank.copy_rows()
    await bank.ref(Teller).ask(Teller.add(1))
    bank.go_back_to(earlier_rows)
    with bank.holding_commits():
        bank.ref(Teller).tell(Teller.note("lost"))
        reading = asyncio.ensure_future(read_notes(bank.ref(Teller), way))
        await asyncio.sleep(1)
    assert isinstance(await find_outcome(reading), ActorStopped)
    assert await bank.ref(Teller).ask(Teller.note(None)) == []
    assert await bank.ref(Teller).ask(Teller.add(0)) == 1


@pytest.mark.parametrize("way", ["result", "error", "deferred", "beside", "stream"])
@simulated
async def test_a_local_caller_gets_no_part_of_the_state(bank, way):
    teller = (await bank.host(Teller)).cluster.ref(Teller, "ada")
    (await read_notes(teller, way)).append("by the caller")
    assert await teller.ask(Teller.note(None)) == []


@pytest.mark.parametrize("wait_s", [0, 1])
@pytest.mark.parametrize(("error", "cls"), [("declared", PermissionError), ("bug", KeyError)])
@simulated
async def test_a_failed_handler_leaves_no_change(bank, error, cls, wait_s):
    await bank.host(Teller)
    teller = bank.ref(Teller)
    messages = [Teller.add(1), Teller.count_asks(), Teller.fail(100, error, wait_s), Teller.add(2)]
    asks = []
    for sent in messages:
        asks.append(asyncio.ensure_future(find_outcome(teller.ask(sent))))
        await asyncio.sleep(1e-6)  # A simulation starts tasks of the same moment in any order.
    outcomes = await asyncio.gather(*asks)
    assert [outcomes[0], type(outcomes[2]), outcomes[3]] == [1, cls, 3]
    assert await teller.ask(Teller.count_asks()) == 1
    assert await bank.read_cents(Teller) == 3


@simulated
async def test_a_declared_error_without_a_change_restarts_nothing(bank):
    await bank.host(Teller)
    teller = bank.ref(Teller)
    await teller.ask(Teller.count_asks())
    teller.tell(Teller.cancel("no such reminder"))
    with pytest.raises(PermissionError):
        await teller.ask(Teller.fail(0, "declared"))
    assert await teller.ask(Teller.count_asks()) == 2


@pytest.mark.parametrize("error", ["declared", "bug"])
@simulated
async def test_with_save_every_a_failure_undoes_nothing(bank, error):
    await bank.host(QuickTeller)
    teller = bank.ref(QuickTeller)
    await teller.ask(Teller.add(1))
    await find_outcome(teller.ask(Teller.fail(100, error)))
    assert await teller.ask(Teller.add(0)) == 101
    await asyncio.sleep(11)
    assert await bank.read_cents(QuickTeller) == 101


@simulated
async def test_no_later_error_undoes_a_save(bank):
    await bank.host(Teller)
    with pytest.raises(PermissionError):
        await bank.ref(Teller).ask(Teller.fail(5, "declared", saves=True))
    assert await bank.ref(Teller).ask(Teller.add(0)) == 5


@simulated
async def test_an_early_reply_leaves_before_its_handler_ends_and_is_not_undone(bank):
    await bank.host(Teller)
    assert await bank.ref(Teller).ask(Teller.reply_then_fail(), timeout=5) == 1
    assert await bank.ref(Teller).ask(Teller.add(0), timeout=60) == 1


@simulated
async def test_each_stretch_of_a_concurrent_call_stands_alone(bank):
    await bank.host(Teller)
    with pytest.raises(PermissionError):
        await bank.ref(Teller).ask(Teller.add_beside(1, 100, fails=True))
    assert await bank.ref(Teller).ask(Teller.add(0)) == 1


@pytest.mark.parametrize(("cents", "expected"), [(0, 3), (100, 1)], ids=["reads", "changes"])
@simulated
async def test_a_call_shares_the_fate_of_a_waiting_handler_only_if_that_has_changes(
    bank, cents, expected
):
    await bank.host(Teller)
    teller = bank.ref(Teller)
    call = asyncio.ensure_future(find_outcome(teller.ask(Teller.add_beside(1, 2))))
    await asyncio.sleep(0.5)
    await find_outcome(teller.ask(Teller.fail(cents, "declared", 2)))
    assert isinstance(await call, ActorStopped if cents else int)
    assert await teller.ask(Teller.add(0)) == expected


@simulated
async def test_a_long_stream_keeps_its_order_and_shares_its_writes(bank):
    host = await bank.host(Teller)
    items = [item async for item in bank.ref(Teller).stream(Teller.count_up(500))]
    assert items == [*range(1, 501)]
    assert await bank.read_cents(Teller) == 500
    assert host._keyed.list_states()[0].counts.writes < 100


@dataclass
class Line:
    count: int = 0

    def __post_init__(self):
        self.index = defaultdict(list)


@dataclass
class Contents:
    anything: Any = None
    lines: list[Line] = field(default_factory=lambda: [Line()])


@dataclass
class Unhinted:
    text: str


class Box(StoredActor[Contents]):
    @handler
    def spoil(self, how: str) -> None:
        if how == "object":
            self.state.anything = object()
        elif how == "size":
            self.state.anything = "x" * 2_000_000
        elif how == "attribute":
            self.state.typo = 1
        elif how == "nested attribute":
            self.state.lines[0].index = defaultdict(list, lost=[1])
        elif how == "reference":
            self.state.anything = self.ref

    @handler(concurrent=2)
    async def spoil_beside(self, how: str) -> None:
        self.spoil(how)

    @handler
    def put(self, text: str | None) -> str | None:
        if text is not None:
            self.state.anything = Unhinted(text)
        return None if self.state.anything is None else self.state.anything.text


class QuickBox(Box, save_every=1):
    pass


@pytest.mark.parametrize("method", [Box.spoil, Box.spoil_beside], ids=["handler", "concurrent"])
@pytest.mark.parametrize("how", ["object", "size", "attribute", "nested attribute", "reference"])
@simulated
async def test_a_state_that_cannot_be_stored_fails_its_handler(bank, how, method):
    await bank.host(Box)
    await bank.ref(Box).ask(Box.put("kept"))
    with pytest.raises(CodecError, match="stored actor Box"):
        await bank.ref(Box).ask(method(how))
    assert await bank.ref(Box).ask(Box.put(None)) == "kept"


@simulated
async def test_with_save_every_such_a_state_costs_one_interval_once(bank, stored_log):
    await bank.host(QuickBox)
    box = bank.ref(QuickBox)
    await box.ask(Box.put("saved"))
    await asyncio.sleep(2)
    await box.ask(Box.spoil("object"))
    await asyncio.sleep(2)
    assert "keyed/QuickBox/ada drops the changes since its last save" in stored_log.text
    assert await box.ask(Box.put(None)) == "saved"
    await box.ask(Box.put("later"))
    with pytest.raises(CodecError):
        await box.ask(Box.spoil("object"))
    assert await box.ask(Box.put(None)) == "later"


class Hooked(Account):
    fails = False

    def __init__(self, key):
        self.state.notes.append(f"built {self.key}")
        if Hooked.fails:
            raise ConnectionError

    async def started(self):
        self.state.notes.append("started")
        yield
        self.state.notes.append("after the yield")

    def stopped(self):
        self.state.notes.append("stopped")


@simulated
async def test_the_changes_of_hooks_are_stored_unless_they_fail(bank, monkeypatch):
    await bank.host(Hooked, idle_timeout=5)
    await bank.ref(Hooked).ask(Hooked.add(0))
    await asyncio.sleep(10)
    expected = ["built ada", "started", "stopped", "after the yield"]
    assert (await bank.read_stored(Hooked)).state["notes"] == expected
    monkeypatch.setattr(Hooked, "fails", True)
    with pytest.raises(ConnectionError):
        await bank.ref(Hooked).ask(Hooked.add(0))
    await asyncio.sleep(10)
    assert (await bank.read_stored(Hooked)).state["notes"] == expected


@simulated
async def test_a_task_that_an_actor_has_left_behind_cannot_write_over_its_successor(bank):
    outcomes = []

    class Leaky(Account):
        @handler
        def leave_task(self) -> None:
            async def save_later():
                await asyncio.sleep(5)
                self.state.cents = -1
                outcomes.append(await find_outcome(self.save()))

            self.task = asyncio.ensure_future(save_later())
            self.stop()

    await bank.host(Leaky)
    await bank.ref(Leaky).ask(Leaky.leave_task())
    await bank.ref(Leaky).ask(Leaky.add(7))
    await asyncio.sleep(10)
    assert [type(outcome) for outcome in outcomes] == [ActorStopped]
    assert await bank.read_cents(Leaky) == 7


@simulated
async def test_a_concurrent_stream_that_fails_after_a_change_gives_its_own_error(bank):
    class Printer(Account):
        @handler(concurrent=4)
        async def print_lines(self) -> AsyncIterator[str]:
            yield "first line"
            await asyncio.sleep(1)
            self.state.cents += 1
            raise PermissionError("no paper")

    await bank.host(Printer)
    lines = []
    with pytest.raises(PermissionError, match="no paper"):  # noqa: PT012
        async for line in bank.ref(Printer).stream(Printer.print_lines()):
            lines.append(line)  # noqa: PERF401  # The error would discard a comprehension.
    assert (lines, await bank.ref(Printer).ask(Printer.add(0))) == (["first line"], 0)


async def test_a_stream_that_never_waits_lets_the_event_loop_run(monkeypatch):
    class Chatterer(Account):
        @handler(concurrent=4)
        async def count_until_the_loop_runs(self) -> AsyncIterator[int]:
            for _ in range(5):
                has_run = asyncio.Event()
                asyncio.get_running_loop().call_soon(has_run.set)
                while not has_run.is_set():
                    yield 1

    monkeypatch.setattr(writing, "_SLICE_S", -1.0)  # Each item finds its time slice used up.
    async with ActorSystem("host") as system:
        system.cluster.host(Chatterer, store=":memory:")
        message = Chatterer.count_until_the_loop_runs()
        items = system.cluster.ref(Chatterer, "one").stream(message, timeout=60)
        assert sum([item async for item in items]) <= 2 * 5


async def test_a_stream_that_saves_keeps_its_last_item_before_its_error():
    class Meter(Account, raises=ValueError):
        @handler
        async def sell(self) -> AsyncIterator[int]:
            yield 0
            yield self.add(1)
            await self.save()
            raise ValueError("sold out")

    async with ActorSystem("host") as system:
        system.cluster.host(Meter, store=":memory:")
        meter = system.cluster.ref(Meter, "1")
        items = meter.stream(Meter.sell(), timeout=60)
        assert [await anext(items), await anext(items)] == [0, 1]
        with pytest.raises(ValueError, match="sold out"):
            await anext(items)
        assert await meter.ask(Meter.add(0)) == 1


async def test_a_slow_stream_that_pays_for_each_item_keeps_the_last_before_its_error(monkeypatch):
    class Meter(Account, raises=ValueError):
        @handler(concurrent=4)
        async def sell(self, limit: int) -> AsyncIterator[int]:
            for _ in range(limit):
                await asyncio.sleep(0.001)
                yield self.add(1)
            raise ValueError("sold out")

    monkeypatch.setattr(writing, "_SLICE_S", -1.0)  # Each item finds its time slice used up.
    async with ActorSystem("host") as system:
        system.cluster.host(Meter, store=":memory:")
        for limit in (1, 2, 3):
            meter = system.cluster.ref(Meter, str(limit))
            items = meter.stream(Meter.sell(limit), timeout=60)
            assert [await anext(items) for _ in range(limit)] == [*range(1, limit + 1)]
            with pytest.raises(ValueError, match="sold out"):
                await anext(items)
            assert await meter.ask(Meter.add(0)) == limit
