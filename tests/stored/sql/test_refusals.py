"""A refused row fails only its own message. The others of its write count once, in their order."""

import asyncio
import gc
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from unittest import mock

import pytest

from holon_actors import ActorStopped, ConfigError, Rejected, RowRefused, handler, transact
from holon_actors.storage.store import SomeRefused, StoreFailure
from holon_actors.stored.core.authors import Author
from tests.stored.kit import find_outcome
from tests.stored.sql.shops import RUNS, Sale, Shop, with_shop

pytestmark = pytest.mark.slow

POSITIONS = pytest.mark.parametrize("position", range(4))


def with_duplicate(position, *messages):
    return [*messages[:position], Shop.sell("taken"), *messages[position:]]


async def ask_beside_duplicate(market, position, *messages):
    """Return the replies to some messages, among which a duplicate has been refused."""
    replies = await market.ask_all(*with_duplicate(position, *messages))
    assert replies.pop(position) is RowRefused
    return replies


# --- shared commits ---


@with_shop(Shop)
async def test_rows_share_their_commits_with_reads_and_need_no_ids(market):
    messages = []
    for number in range(50):
        messages += [Shop.sell(str(number)), Shop.read()]
    commits_before = market.store.commit_count
    replies = await market.ask_all(*messages)
    assert [len(log) for log in replies[1::2]] == [*range(1, 51)]
    assert market.store.commit_count - commits_before <= 3


@with_shop(Shop)
async def test_rows_share_their_commits_again_after_a_refusal(market):
    await ask_beside_duplicate(market, 1, Shop.sell("a"), Shop.sell("b"))
    commits_before = market.store.commit_count
    await market.ask_all(*[Shop.sell(str(number)) for number in range(50)])
    assert market.store.commit_count - commits_before <= 3


class Planner(Shop):
    @handler
    def plan(self, count: int) -> None:
        for number in range(count):
            self.remind(str(number), Shop.sell(str(number)), after=1)

    @handler
    def plan_with_duplicate(self) -> None:
        self.remind("first", Shop.note("first"), after=1)
        self.remind("replace", Planner.replace(), after=1)
        self.remind("sale", Shop.sell("taken"), after=1.000_001)

    @handler
    def replace(self) -> None:
        RUNS["replace"] += 1
        if RUNS["replace"] > 1:
            self.remind("sale", Shop.sell("new"), after=1)
        self.note("replaced")


@with_shop(Planner)
async def test_a_new_reminder_does_not_get_the_refusal_of_the_one_that_it_replaces(market):
    await market.ask_all(Planner.plan_with_duplicate())
    assert await market.read_at_rest() == ["first", "replaced", "new"]


@with_shop(Planner)
async def test_the_rows_of_due_reminders_share_their_commits(market):
    await market.ask_all(Planner.plan(30))
    commits_before = market.store.commit_count
    assert len(await market.read_at_rest()) == 30
    assert market.store.commit_count - commits_before <= 6


@with_shop(Shop)
async def test_transactions_keep_their_batches_beside_a_stream_of_rows(market):
    async def keep_selling(till):
        for number in range(10_000):
            await market.ada.ask(Shop.sell(f"{till} {number}"))

    tills = [asyncio.create_task(keep_selling(till)) for till in range(3)]
    await asyncio.sleep(0.05)
    commits_before = market.store.commit_count
    await asyncio.gather(*[transact((market.ada, Shop.sell(str(number)))) for number in range(40)])
    assert market.store.commit_count - commits_before <= 10
    for till in tills:
        till.cancel()


# --- messages that run again ---


@POSITIONS
@with_shop(Shop)
async def test_tells_and_asks_keep_their_order_and_no_reply_shows_a_refused_row(market, position):
    again = Shop.note("again")
    for message in with_duplicate(position, Shop.sell("a"), again, again, Shop.sell("b")):
        market.ada.tell(message)
    expected = ["a", "again", "again", "b"]
    assert await market.ask_all(Shop.read()) == [expected]
    assert await market.read_at_rest() == expected


@with_shop(Shop)
async def test_no_handler_runs_more_than_twice_among_many_duplicates(market):
    references = [str(number) for number in range(20)]
    await market.ask_all(*map(Shop.sell, references[::2]))
    RUNS.clear()
    replies = await market.ask_all(*map(Shop.sell, references))
    assert replies[::2] == [RowRefused] * 10
    assert replies[1::2] == [*range(11, 21)]
    assert max(RUNS.values()) == 2


@with_shop(Shop)
async def test_an_ask_whose_caller_has_left_is_stored_beside_a_duplicate(market):
    asks = [
        asyncio.create_task(market.ada.ask(Shop.sell(reference)), eager_start=True)
        for reference in ("a", "left", "taken")
    ]
    asks[1].cancel()
    await asyncio.gather(*asks, return_exceptions=True)
    assert await market.read_at_rest() == ["a", "left"]


class Importer(Shop):
    @handler
    def empty(self, references: list[str]) -> None:
        while references:
            self.sell(references.pop())

    @handler
    def sell_all(self, references: Iterable[str]) -> int:
        return len([self.sell(reference) for reference in references])

    @handler
    async def mail(self, name: str) -> None:
        RUNS[name] += 1
        self.note(name)


@POSITIONS
@with_shop(Importer)
async def test_a_second_run_gets_the_arguments_as_they_came(market, position):
    await ask_beside_duplicate(
        market, position, Shop.sell("a"), Importer.empty(["c", "b"]), Shop.read()
    )
    assert market.list_sales() == ["a", "b", "c"]


@POSITIONS
@with_shop(Importer)
async def test_an_async_handler_and_an_iterator_never_run_twice(market, position):
    messages = [Shop.note("a"), Importer.mail("b"), Importer.sell_all(iter("cd"))]
    assert await ask_beside_duplicate(market, position, *messages) == [None, None, 2]
    assert await market.read_at_rest() == [*"abcd"]
    assert (RUNS["b"], RUNS["c"]) == (1, 1)


@pytest.mark.parametrize("is_applied_late", [False, True])
@with_shop(Shop)
async def test_a_write_that_was_sent_twice_stores_each_tell_once(market, is_applied_late):
    commit = market.store.commit
    attempts = []

    async def lose_first_attempt(writes):
        if not any(row.values == ("taken",) for write in writes for row in write.inserts):
            return await commit(writes)
        attempts.append(writes)
        if len(attempts) == 1:
            raise StoreFailure("the connection is lost")
        try:
            return await commit(writes)
        except SomeRefused:
            if is_applied_late:
                market.store.sql("UPDATE sales SET reference = 'free' WHERE reference = 'taken'")
                await commit(attempts[0])
            raise

    with mock.patch.object(market.store, "commit", lose_first_attempt):
        for message in with_duplicate(2, Shop.sell("a"), Shop.note("b"), Shop.note("c")):
            market.ada.tell(message)
        log = await market.read_at_rest()
    assert log == (["a", "b", "taken", "c"] if is_applied_late else ["a", "b", "c"])


@with_shop(Shop)
async def test_an_ask_stays_behind_its_sends_when_a_later_row_takes_their_write_along(market):
    async def send_and_read():
        await market.ada.send(Shop.note("sent"))
        return await market.ada.ask(Shop.read())

    async def keep_duplicating():
        for _ in range(20):
            await market.ask_all(Shop.note("other"), Shop.sell("taken"))

    duplicating = asyncio.create_task(keep_duplicating())
    for count in range(1, 9):
        assert (await send_and_read()).count("sent") == count
    await duplicating


# --- what leaves a first run ---


class Reporter(Shop):
    @handler
    def report(self) -> None:
        office = type(self).ref("office")
        self.tell(office, Shop.note(f"{len(self.state.log)} sales"))

    @handler
    def count_down(self, left: int, is_by_key: bool) -> None:
        self.sell(str(left))
        own = Reporter.ref(self.key) if is_by_key else self.ref
        if left:
            own.tell(Reporter.count_down(left - 1, is_by_key))

    @handler
    def reply_and_sell(self) -> str:
        reference = f"run {RUNS['runs']}"
        RUNS["runs"] += 1
        self.reply(Shop.note(reference))
        self.sell(reference)

    @handler
    def sell_reply_and_fail(self) -> int:
        self.reply(self.sell("kept"))
        self.note("undone")
        raise Rejected("late")


@POSITIONS
@with_shop(Reporter)
async def test_a_tell_to_another_key_leaves_once_and_shows_no_refused_row(market, position):
    await ask_beside_duplicate(market, position, Shop.sell("a"), Reporter.report(), Shop.sell("b"))
    assert await market.read_at_rest("office") == ["1 sales"]


@pytest.mark.parametrize("is_by_key", [False, True])
@with_shop(Reporter)
async def test_a_handler_that_tells_itself_goes_on_once(market, is_by_key):
    await ask_beside_duplicate(market, 2, Shop.sell("a"), Reporter.count_down(2, is_by_key))
    assert await market.read_at_rest() == ["a", "2", "1", "0"]
    assert RUNS["0"] == 1


class Clerk(Reporter):
    def started(self):
        if self.state.log:
            self.tell(Clerk.ref("office"), Shop.note("started"))

    @handler
    def order(self, references: list[str]) -> None:
        for reference in references:
            self.tell(Clerk.ref("ada"), Clerk.sell_and_confirm(reference))

    @handler
    def sell_and_confirm(self, reference: str, *, sender=None) -> None:
        self.sell(reference)
        sender.tell(Shop.note(reference))

    @handler
    def leave(self, by_error: bool) -> None:
        if by_error:
            raise KeyError("gone")
        self.stop()


@with_shop(Clerk)
async def test_a_tell_to_the_key_that_is_the_sender_leaves_once(market):
    await market.ref("till").ask(Clerk.order(["a", "b", "c", "taken"]))
    assert await market.read_at_rest("till") == ["a", "b", "c", "taken"]


@pytest.mark.parametrize("by_error", [False, True])
@with_shop(Clerk)
async def test_the_tell_of_a_hook_does_not_overtake_one_that_waits_for_a_commit(market, by_error):
    await market.ask_all(Shop.sell("a"), Reporter.report(), Clerk.leave(by_error), Shop.read())
    assert await market.read_at_rest("office") == ["1 sales", "started"]


@with_shop(Reporter)
async def test_a_stop_delivers_the_tells_that_wait_for_a_commit(market):
    for message in (Shop.sell("a"), Reporter.report()):
        market.ada.tell(message)
    await market.engine.shutdown()
    async with type(market.engine)(market.store, entities=[Reporter]) as engine:
        assert await engine.ref(Reporter, "office").ask(Shop.read()) == ["1 sales"]


@with_shop(Reporter)
async def test_an_early_reply_is_that_of_the_run_that_is_stored(market):
    _, reply = await ask_beside_duplicate(market, 2, Shop.sell("a"), Reporter.reply_and_sell())
    assert market.list_sales() == ["a", reply.text]


@with_shop(Reporter)
async def test_the_sender_of_a_tell_gets_only_the_reply_of_the_run_that_is_stored(market):
    office = market.engine.system.cluster.ref(Reporter, "office")
    for message in with_duplicate(2, Shop.sell("a"), Reporter.reply_and_sell()):
        market.ada.tell(message, office)
    assert await market.read_at_rest("office") == market.list_sales()[1:] == ["run 1"]


@pytest.mark.parametrize("earlier", [[], [Shop.note("a")]], ids=["alone", "kept"])
@with_shop(Reporter)
async def test_a_reply_keeps_its_row_from_an_exception_and_from_a_duplicate(market, earlier):
    messages = [*earlier, Reporter.sell_reply_and_fail()]
    replies = await ask_beside_duplicate(market, len(messages), *messages)
    assert replies[-1] == len(messages)
    assert (await market.read_at_rest())[len(earlier) :] == market.list_sales() == ["kept"]


# --- the stash, and deferred replies ---


class Desk(Shop):
    def started(self):
        self.waiters = []

    @handler
    def enter(self, name: str) -> None:
        if self.state.is_open:
            self.note(name)
        else:
            self.stash()

    @handler
    def sell_and_stash(self, reference: str) -> None:
        self.sell(reference)
        self.stash()

    @handler
    def wait(self) -> str:
        self.waiters.append(self.defer_reply())

    @handler
    def open(self) -> None:
        self.state.is_open = True
        self.unstash_all()
        while self.waiters:
            self.waiters.pop().send("open")

    @handler
    def close(self) -> None:
        self.state.is_open = False


@pytest.mark.parametrize("position", range(6))
@with_shop(Desk)
async def test_a_stashed_message_outlasts_a_refusal_and_comes_back_once(market, position):
    messages = [Desk.open(), Desk.close(), Desk.enter("guest"), Shop.note("a"), Desk.open()]
    for message in with_duplicate(position, *messages):
        market.ada.tell(message)
    assert await market.read_at_rest() == ["a", "guest"]


@with_shop(Desk)
async def test_a_refused_message_does_not_come_back_from_the_stash(market):
    market.ada.tell(Desk.sell_and_stash("taken"))
    assert await market.read_at_rest() == []
    assert RUNS["taken"] == 1


@with_shop(Desk)
async def test_a_deferred_reply_that_is_given_outlasts_a_later_duplicate(market):
    waiting = asyncio.create_task(market.ask_all(Desk.wait()))
    await asyncio.sleep(1)
    await ask_beside_duplicate(market, 2, Shop.note("a"), Desk.open())
    assert await waiting == ["open"]


@with_shop(Desk)
async def test_a_caller_that_waits_for_a_deferred_reply_never_gets_the_refusal_of_another(market):
    assert await market.ask_all(Desk.wait(), Shop.sell("taken")) == [ActorStopped, RowRefused]


# --- concurrent methods ---


class Quoter(Shop, columns=["address"]):
    @handler(concurrent=100)
    async def visit(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        self.state.is_open = not self.state.is_open

    @handler(concurrent=100)
    async def move_later(self, address: str, seconds: float) -> None:
        await asyncio.sleep(seconds)
        self.state.address = address

    @handler
    def move(self, address: str) -> None:
        self.state.address = address

    @handler
    async def sell_at_once(self, reference: str) -> None:
        self.sell(reference)

    @handler
    async def sell_slowly(self, reference: str) -> None:
        self.sell(reference)
        await asyncio.sleep(1)

    @handler(raises=RowRefused)
    async def sell_and_save(self, reference: str) -> None:
        self.sell(reference)
        try:
            await self.save()
        except RowRefused:
            RUNS["caught"] += 1
            raise


@with_shop(Quoter)
async def test_the_cause_gets_its_refusal_although_a_concurrent_method_shares_its_write(market):
    replies = await market.ask_all(Quoter.visit(0.5), Quoter.visit(5), Quoter.sell_slowly("taken"))
    assert replies == [ActorStopped, ActorStopped, RowRefused]


@pytest.mark.parametrize("position", [1, 2])
@with_shop(Quoter)
async def test_an_async_cause_gets_its_refusal_beside_changes_of_a_column(market, position):
    messages = [Quoter.move(address) for address in "abc"]
    messages.insert(position, Quoter.sell_at_once("taken"))
    replies = await market.ask_all(*messages)
    assert (replies.pop(position), replies) == (RowRefused, [None] * 3)


@with_shop(Desk)
async def test_a_key_that_only_answers_deferred_replies_keeps_none_of_them(market):
    def count_authors():
        gc.collect()
        return sum(type(value) is Author for value in gc.get_objects())

    await market.ask_all(Desk.open())
    count_before = count_authors()
    for _ in range(50):
        await market.ask_all(Desk.wait(), Desk.open())
    assert count_authors() - count_before <= 3


@with_shop(Quoter)
async def test_the_save_of_the_cause_raises_its_refusal(market):
    assert await market.ask_all(Quoter.sell_and_save("taken")) == [RowRefused]
    assert await market.read_at_rest() == []
    assert RUNS["caught"] == 1


@with_shop(Quoter)
async def test_no_handler_gets_the_refusal_of_a_column_that_a_concurrent_method_has_set(market):
    await market.ref("bob").ask(Quoter.move_later("here", 0))
    market.store.sql("CREATE UNIQUE INDEX addresses ON holon_state_quoter (address)")
    await asyncio.sleep(3)
    assert await market.ask_all(Quoter.move_later("here", 0)) == [RowRefused]
    replies = await market.ask_all(Quoter.move_later("here", 0.5), Quoter.sell_slowly("free"))
    assert replies == [ActorStopped, ActorStopped]


# --- where `insert` has no meaning ---


class Misuser(Shop):
    def __init__(self, key):
        super().__init__(key)
        if key == "constructor":
            self.insert(Sale(key))

    def started(self):
        if self.key == "started":
            self.insert(Sale(self.key))

    def stopped(self):
        if self.key == "stopped":
            self.insert(Sale(self.key))
            RUNS["stopped"] += 1

    def members_changed(self):
        self.insert(Sale(f"{len(self.members)} members"))

    @handler(concurrent=2)
    async def beside(self) -> None:
        self.insert(Sale("concurrent"))

    @handler
    async def stream(self) -> AsyncIterator[int]:
        self.insert(Sale("stream"))
        yield 1

    async def insert_later(self, reference):
        await asyncio.sleep(1)
        try:
            self.insert(Sale(reference))
        except ConfigError:
            RUNS["refused"] += 1

    @handler
    async def start_task(self, is_pipe: bool, waits_s: float) -> None:
        if is_pipe:
            self.pipe_to_self(self.insert_and_return())
        else:
            self.task = asyncio.create_task(self.insert_later("task"))
        await asyncio.sleep(waits_s)

    async def insert_and_return(self):
        await self.insert_later("pipe")
        return Shop.read()

    @handler
    async def gather(self) -> None:
        await asyncio.gather(self.insert_later("a"), self.insert_later("b"))

    @handler
    async def wait(self) -> None:
        await asyncio.sleep(2)

    @handler
    def quit(self) -> None:
        self.stop()

    @handler
    def fail(self) -> None:
        raise KeyError("lost")


@pytest.mark.parametrize("key", ["constructor", "started"])
@with_shop(Misuser)
async def test_a_start_cannot_insert(market, key):
    with pytest.raises(ConfigError, match="the constructor and `started`"):
        await market.ref(key).ask(Shop.read())
    assert market.list_sales() == []


@with_shop(Misuser)
async def test_a_concurrent_method_and_a_stream_cannot_insert(market):
    with pytest.raises(ConfigError, match="no commit of their own"):
        await market.ada.ask(Misuser.beside())
    with pytest.raises(ConfigError, match="no commit of their own"):
        await anext(market.ada.stream(Misuser.stream()))


@pytest.mark.parametrize(("is_pipe", "waits_s"), [(True, 0), (True, 2), (False, 0)])
@with_shop(Misuser)
async def test_a_task_cannot_insert_even_while_a_handler_waits(market, is_pipe, waits_s):
    await market.ask_all(Misuser.start_task(is_pipe, waits_s), Misuser.wait())
    assert (RUNS["refused"], market.list_sales()) == (1, [])


@with_shop(Misuser)
async def test_the_handler_of_a_snapshot_cannot_insert(market):
    outcome = await find_outcome(anext(market.ada.follow(Shop.sell("a"))))
    assert isinstance(outcome, ConfigError)
    assert market.list_sales() == []


@with_shop(Misuser)
async def test_what_a_handler_gathers_and_the_hooks_that_run_once_can_insert(market):
    await market.ask_all(Misuser.gather())
    await market.ref("stopped").ask(Misuser.quit())
    with suppress(TimeoutError):
        async with asyncio.timeout(5):
            async for _ in market.ada.follow(Shop.read(), member="ada"):
                pass
    assert market.list_sales()[:4] == ["a", "b", "stopped", "1 members"]


@with_shop(Misuser)
async def test_the_row_of_the_last_hook_is_undone_in_a_restart_like_its_other_changes(market):
    await find_outcome(market.ref("stopped").ask(Misuser.fail()))
    await market.read_at_rest("stopped")
    assert (RUNS["stopped"], market.list_sales()) == (1, [])
