"""No handler is affected by other keys, or by the streams, pipes and tasks of its own actor."""

import asyncio
import time
from collections import defaultdict, deque
from dataclasses import dataclass, field
from typing import Any

import pytest

from holon_actors import ActorSystem, CodecError, DurableEngine, flow, handler
from holon_actors.actors import PipeFailed
from holon_actors.durable import JobUpdate
from holon_actors.stored import new_effects as effects
from holon_actors.stored.inbox import wake_handling
from holon_actors.stored.turns import instance
from tests.stored.kit import Account, Payer, find_outcome, simulated

pytestmark = pytest.mark.slow


@dataclass
class Socket:
    lines: asyncio.Queue = field(default_factory=asyncio.Queue)


@flow
async def echo(text: str) -> str:
    return text


class Busy(Payer):
    @handler
    def keep(self, notes: list[str], socket: Any = None) -> int:
        self.state.notes = notes
        return id(socket)

    @handler
    async def add_slowly(self, cents: int, fails: bool) -> None:
        self.state.cents += cents
        await asyncio.sleep(2)
        if fails:
            raise PermissionError

    @handler(concurrent=2)
    async def view(self):
        yield self.state.cents
        await asyncio.sleep(1)
        raise PermissionError

    @handler
    def save_in_task(self) -> None:
        async def save_later():
            await asyncio.sleep(1)
            await self.save()

        self.task = asyncio.ensure_future(find_outcome(save_later()))

    @handler
    async def wait_for_task(self) -> str:
        self.state.cents += 1
        return str(await self.task)

    @handler
    def listen(self, fails: bool) -> None:
        async def count():
            for _ in range(3):
                await asyncio.sleep(1)
                self.state.cents += 1
            if fails:
                raise ConnectionError
            await asyncio.Event().wait()

        self.pipe_to_self(count())

    @handler
    def fail_each_minute(self) -> None:
        self.remind("tick", Busy.refuse(False), after=1, every=60)

    @handler
    def start_job(self, text: str) -> None:
        self.emit(self.submit(echo, text, id="job", notify=True))

    def receive(self, message, sender):
        if isinstance(message, JobUpdate):
            return self.emit(message.status)
        if isinstance(message, PipeFailed):
            return self.state.notes.append("pipe failed")
        return super().receive(message, sender)


class Brief(Busy, keep_events=3):
    pass


@pytest.mark.parametrize("verb", ["ask", "ask with id", "tell", "tell from thread", "send"])
async def test_a_local_key_gets_its_own_copy_of_a_list(verb):
    async with ActorSystem("bank", ask_timeout=30) as system:
        system.cluster.host(Busy, store=":memory:")
        ref = system.cluster.ref(Busy, "ada")
        for _ in ("without a route", "with an actor"):
            notes = ["shared"]
            if verb == "tell":
                ref.tell(Busy.keep(notes))
            elif verb == "tell from thread":
                await asyncio.to_thread(ref.tell, Busy.keep(notes))
                await asyncio.sleep(0)  # `to_thread` may return before the loop has had the tell.
            elif verb == "send":
                await ref.send(Busy.keep(notes), id=str(time.time_ns()))
            else:
                ask_id = str(time.time_ns()) if verb == "ask with id" else None
                await ref.ask(Busy.keep(notes), id=ask_id)
            notes.append("of the caller")
            assert await ref.ask(Account.note("own")) == ["shared", "own"]
            assert notes == ["shared", "of the caller"]


@pytest.mark.parametrize(
    "listener",
    [Socket(), [Socket()], deque([asyncio.Event()]), defaultdict(list, a=[Socket()]), {"f": print}],
    ids=lambda listener: type(listener).__name__,
)
async def test_an_argument_that_no_store_could_take_stays_the_callers_object(listener):
    async with ActorSystem("bank", ask_timeout=30) as system:
        system.cluster.host(Busy, store=":memory:")
        assert await system.cluster.ref(Busy, "ada").ask(Busy.keep([], listener)) == id(listener)


@simulated
async def test_a_stream_that_raises_leaves_a_waiting_handler_alone(bank):
    await bank.host_all(Busy)
    items = bank.ref(Busy).stream(Busy.view())
    await anext(items)
    await bank.ref(Busy).ask(Busy.add_slowly(5, fails=False))
    assert isinstance(await find_outcome(anext(items)), PermissionError)
    assert await bank.read_cents(Busy) == 5


@pytest.mark.parametrize("ask_id", [None, "1"])
@simulated
async def test_the_save_of_a_task_stores_no_part_of_a_handler_that_fails(bank, ask_id):
    await bank.host_all(Busy)
    await bank.ref(Busy).ask(Busy.save_in_task())
    await find_outcome(bank.ref(Busy).ask(Busy.add_slowly(5, fails=True), id=ask_id))
    assert await bank.ref(Busy).ask(Account.add(0)) == 0


@simulated
async def test_a_save_that_waits_for_the_handler_that_waits_for_it_names_that_one(bank):
    await bank.host_all(Busy)
    await bank.ref(Busy).ask(Busy.save_in_task())
    error = await bank.ref(Busy).ask(Busy.wait_for_task(), 60)
    assert "wait_for_task" in error
    assert "call save before it waits" in error


@pytest.mark.parametrize("fails", [False, True])
@simulated
async def test_each_step_of_a_pipe_is_stored(bank, fails):
    await bank.host_all(Busy)
    await bank.ref(Busy).ask(Busy.listen(fails))
    await asyncio.sleep(5)
    assert (await bank.read_stored(Busy)).state == {"cents": 3, "notes": ["pipe failed"] * fails}


@simulated
async def test_a_periodic_reminder_that_fails_holds_up_no_message_and_keeps_its_attempts(bank):
    await bank.host_all(Busy)
    await bank.ref(Busy).ask(Busy.fail_each_minute())
    for count in range(1, 20):
        await asyncio.sleep(15)
        await bank.ref(Busy, "bob").ask(Busy.pass_on(Busy.ref("ada"), [Account.add(1)]))
        await asyncio.sleep(1.5)
        assert await bank.read_cents(Busy) == count
    assert [letter.attempts for letter in await bank.list_dead_letters()] == [5]


@simulated
async def test_a_follower_gets_a_burst_that_exceeds_the_kept_events(bank):
    await bank.host_all(Brief)
    events = bank.ref(Brief).history(follow=True)
    await bank.ref(Brief).ask(Brief.say(["first"]))
    await anext(events)
    following = asyncio.ensure_future(anext(events))
    await asyncio.sleep(1)
    burst = [Brief.say([number]) for number in range(50)]
    await bank.ref(Brief, "bob").ask(Brief.pass_on(Brief.ref("ada"), burst))
    assert [(await following)[1]] + [(await anext(events))[1] for _ in range(49)] == [*range(50)]


@simulated
async def test_a_key_hears_at_once_of_a_job_and_then_of_one_whose_id_was_taken(bank):
    await bank.host_all(Busy)
    async with DurableEngine(bank.sim.store(), [echo], system=bank.caller):
        events = bank.ref(Busy).history(follow=True)
        await asyncio.sleep(1.3)
        began_at = bank.sim.time()
        await bank.ref(Busy).ask(Busy.start_job("draft"))
        assert [await anext(events), await anext(events)] == [(1, "job"), (2, "done")]
        assert bank.sim.time() - began_at < 0.1
        await bank.ref(Busy).ask(Busy.start_job("final"))
        assert [await anext(events), await anext(events)] == [(3, "job"), (4, "failed")]


@simulated
async def test_a_reader_creates_the_job_that_it_has_missed_and_no_other(bank, monkeypatch):
    async def start_none(_jobs, _rows):
        pass

    monkeypatch.setattr("holon_actors.stored.writes.key_jobs.KeyJobs.start_jobs", start_none)
    await bank.host_all(Busy)
    await bank.ref(Busy).ask(Busy.start_job("draft"))
    client = DurableEngine(bank.sim.store())
    assert await client.jobs() == []
    assert (await client.describe("job")).info.status == "queued"


@simulated
async def test_a_handler_whose_effects_exceed_one_commit_changes_nothing(bank, monkeypatch):
    monkeypatch.setattr(effects, "EFFECTS_BYTES_MAX", 10_000)
    await bank.host_all(Busy)
    with pytest.raises(CodecError, match="send in parts"):
        await bank.ref(Busy).ask(Busy.say(["x" * 1_000] * 10))
    assert bank.count_rows(b"E") == 0


@simulated
async def test_a_key_takes_no_message_while_its_next_write_is_full(bank, monkeypatch):
    for module in (instance, wake_handling):
        monkeypatch.setattr(module, "FULL_WRITE_BYTES", 2_500)
    await bank.host_all(Busy)
    ref = bank.ref(Busy)
    await ref.ask(Account.add(1))
    store = bank.sim.store()
    commit = store.commit
    row_counts = []

    async def commit_slowly(writes):
        row_counts.extend(len(write.puts) for write in writes)
        await asyncio.sleep(0.1)
        return await commit(writes)

    monkeypatch.setattr(store, "commit", commit_slowly)
    asks = [ref.ask(Busy.say(["x" * 1_000])) for _ in range(20)]
    await asyncio.gather(*asks, *[ref.ask(Busy.read_beside()) for _ in range(5)])
    assert (bank.count_rows(b"E"), max(row_counts)) == (20, 3)


@simulated
async def test_a_slow_message_is_blamed_on_the_state_only_if_that_takes_the_time(bank):
    system = await bank.host_all(Busy)
    await bank.ref(Busy).ask(Account.add(1))
    (host,) = system._keyed_actors.list_hosts()
    guard = host.slots["ada"].state.instance
    assert "serializing its state of" in guard.explain_blocking(0.0)
    assert guard.explain_blocking(3_600.0) is None
