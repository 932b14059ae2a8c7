"""What a turn of an entity commits: state, messages, reminders, jobs and events."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import (
    ActorNotFound,
    AskDeadlock,
    AskTimeout,
    ConfigError,
    needs,
    resource,
    testing,
)
from holon_actors.durable import CodecError, DurableEngine, Entity, KeyReused
from holon_actors.persistence.rows.entity_layouts import DeadLetter, EntityHead
from tests.durable.bank import Account, Balance, Deposit, Read, Transfer, action, log_of
from tests.durable.kit import durable, simulated


async def ada(world, *registered, **options):
    await world.start(*registered, entities=[Account], **options)
    return world.client.ref(Account, "ada")


def rows(world, prefix):
    return [row for key, row in world.sim.store().table.rows.items() if key.startswith(prefix)]


@pytest.mark.system
async def test_state_and_ids_outlive_the_engine_under_keys_of_any_text(store_url):
    names = [
        "ada",
        "Ada",
        "a/b",
        "a'\"b",
        "a\0",
        "a\0b",
        "ада",
        "x" * 511 + "a",
        "x" * 512,
    ]
    for _ in range(2):
        async with DurableEngine(store_url, entities=[Account]) as engine:
            for amount, name in enumerate(names, 1):
                assert await engine.ref(Account, name).ask(Deposit(amount), id="opening") == amount
    for key in ("", "x" * 513, 5):
        with pytest.raises(ConfigError, match="1 to 512"):
            engine.ref(Account, key)


@simulated
async def test_a_failed_turn_commits_nothing_and_leaves_its_id_free(world):
    account = await ada(world)
    with pytest.raises(ValueError, match="overdrawn"):
        await account.ask(Transfer(3, "bob"), id="rent")
    assert await account.ask(Deposit(10)) == 10
    assert [await account.ask(Transfer(3, "bob"), id="rent") for _ in range(2)] == [7, 7]
    with pytest.raises(KeyReused):
        await account.ask(Transfer(4, "bob"), id="rent")
    await asyncio.sleep(1)
    assert await world.client.ref(Account, "bob").ask(Read()) == Balance(3)


@simulated
async def test_concurrent_asks_with_one_id_are_applied_once_and_others_share_commits(world):
    node = await world.start(entities=[Account])
    account, commits = world.engines[node].ref(Account, "ada"), []
    assert await asyncio.gather(*(account.ask(Deposit(1), id="a") for _ in range(5))) == [1] * 5
    world.engines[node]._runner.connection.observe_commits(
        lambda seconds, _: commits.append(seconds)
    )
    replies = await asyncio.gather(*(account.ask(Deposit(1)) for _ in range(50)))
    assert sorted(replies) == list(range(2, 52))
    assert len(commits) < 25


@simulated
async def test_sends_wait_for_a_host_keep_their_order_and_come_before_a_later_ask(world):
    account = world.client.ref(Account, "ada")
    with pytest.raises(ActorNotFound, match="Account"):
        await account.ask(Read())
    for n in range(100):
        if n == 80:
            await ada(world)
            await account.ask(Read())
        await account.send(str(n), id=str(n))
        await account.send("0", id="0")
    assert (await account.ask(Read())).log == [str(n) for n in range(100)]


@pytest.mark.slow
@simulated
async def test_a_failing_message_holds_later_ones_back_and_then_becomes_a_dead_letter(world):
    account, attempts = await ada(world), []
    await account.send(action(lambda _: [attempts.append(world.sim.time()), 1 / 0]))
    await account.send("reject")
    await account.send("later")
    await asyncio.sleep(290)
    assert (await account.ask(Read())).log == []
    assert await log_of(account, 1) == ["later"]
    assert len(attempts) == 5
    assert attempts[-1] - attempts[0] >= 300
    assert [DeadLetter.of(row.value).attempts for row in rows(world, b"D")] == [5, 1]


@simulated
async def test_reminders_never_fire_early_and_only_once_after_an_outage(world):
    def remind(self):
        self.remind("once", "replaced", after=5)
        self.remind("once", "once", after="7s")
        self.remind("never", "never", after=1)
        self.cancel_reminder("never")
        self.remind("tick", "tick", every=10)

    node = await world.start(entities=[Account])
    account = world.client.ref(Account, "ada")
    await account.ask(action(remind))
    await asyncio.sleep(6.9)
    assert (await account.ask(Read())).log == []
    assert await log_of(account, 2) == ["once from ada", "tick from ada"]
    world.sim.crash(node)
    await asyncio.sleep(91)
    await world.start(entities=[Account])
    await asyncio.sleep(2)
    assert len(rows(world, b"R")) == 1
    assert (await account.ask(Read())).log[2:] == ["tick from ada"]


@simulated
async def test_a_reminder_with_the_shortest_interval_is_committed(world):
    account = await ada(world)
    await account.ask(action(lambda self: self.remind("tick", "tick", every=5e-324)))
    assert (await log_of(account, 2))[:2] == ["tick from ada"] * 2
    await account.ask(action(lambda self: self.cancel_reminder("tick")))
    assert rows(world, b"R") == []


@simulated
async def test_a_turn_starts_a_job_once_and_hears_of_its_end(world):
    double, broken = world.step("double", lambda n: 2 * n), world.step("broken", failures=1)
    account = await ada(world, double, broken)
    await world.client.execute(double, 1, id="taken")

    def submit(self):
        self.submit(double, 2, id="taken")
        self.submit(double, 21, id="good", notify=True)
        return self.submit("broken", id="bad", notify=True)

    with pytest.raises(ZeroDivisionError):
        await account.ask(action(lambda self: [submit(self), 1 / 0]))
    assert await account.ask(action(submit)) == "bad"
    assert sorted(await log_of(account, 2)) == [
        "bad failed ValueError: broken failed",
        "good done 42",
    ]
    assert world.runs == {"double": 2, "broken": 1}
    assert [DeadLetter.of(row.value).kind for row in rows(world, b"D")] == ["job"]


@simulated
async def test_a_job_changes_an_entity_once_although_it_crashes_during_the_ask(world):
    began = asyncio.Event()

    async def slowly(self):
        began.set()
        await asyncio.sleep(2)
        self.state.amount += 1

    slow = action(slowly)

    @durable
    async def job():
        await Account.ref("ada").send(Deposit(10))
        await Account.ref("ada").ask(slow)
        return (await Account.ref("ada").ask(Read())).amount

    await ada(world, retention=1)
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await began.wait()
    await world.replace(node, job)
    assert await submitted == 11


@simulated
async def test_the_history_has_no_gaps_and_delete_removes_it_with_state_and_reminders(world):
    def emit(self):
        self.state.amount += 1
        self.remind("tick", "tick", every=100)
        for n in range(150):
            self.emit(Deposit(n))

    account = await ada(world)
    await account.ask(action(emit))
    with pytest.raises(ZeroDivisionError):
        await account.ask(action(lambda self: [self.emit("lost"), 1 / 0]))
    await account.ask(action(emit))
    events = [each async for each in account.history(after=1)]
    assert events == [(n + 1, Deposit(n % 150)) for n in range(1, 300)]
    await account.ask(action(lambda self: self.delete()))
    assert await account.ask(Read()) == Balance()
    assert [each async for each in account.history()] == []
    await asyncio.sleep(100)
    assert not rows(world, b"E")
    assert [EntityHead.of(row.value).is_empty for row in rows(world, b"H")] == [True]


@simulated
async def test_reading_leaves_no_row_even_if_the_host_dies(world):
    node = await world.start(entities=[Account])
    await world.client.ref(Account, "nobody").ask(Read())
    await world.replace(node, entities=[Account])
    await asyncio.sleep(15)
    assert not [key for key in world.sim.store().table.rows if b"nobody" in key]


@simulated
async def test_a_reference_in_state_and_in_a_reply_can_be_asked(world):
    account = await ada(world)
    await account.ask(action(lambda self: setattr(self.state, "friend", Account.ref("bob"))))
    await asyncio.sleep(25)
    assert await account.ask(action(lambda self: self.ask(self.state.friend, Deposit(2)))) == 2
    assert await (await account.ask(Read())).friend.ask(Deposit(1)) == 3


@simulated
async def test_asks_that_could_never_get_a_reply_fail(world):
    account = await ada(world)
    with pytest.raises(AskDeadlock):
        await account.ask(action(lambda self: self.ask(Account.ref("ada"), Read())))
    back = action(lambda self: self.ask(Account.ref("ada"), Deposit(1), timeout=2))
    with pytest.raises(AskTimeout):
        await account.ask(action(lambda self: self.ask(Account.ref("bob"), back)))


@pytest.mark.parametrize("value", [["x" * (1 << 20)], [object()]], ids=["large", "object"])
@simulated
async def test_a_state_that_cannot_be_stored_fails_its_turn(world, value):
    account = await ada(world)
    await account.ask("x" * 5_000)
    with pytest.raises(CodecError):
        await account.ask(action(lambda self: setattr(self.state, "log", value)))
    await asyncio.sleep(25)
    assert (await account.ask(Read())).log == ["x" * 5_000]


@simulated
async def test_hooks_get_resources_and_run_around_each_activation(world):
    seen = []

    @resource
    def greeting():
        return "hello"

    @dataclass
    class Count:
        value: int = 0

    class Greeter(Entity[Count]):
        async def started(self, word=needs(greeting)):
            seen.append(f"started {self.key} {word}")
            self.state.value += 1

        def stopped(self):
            self.state.value = 99
            seen.append(f"stopped {self.key}")

        async def receive(self, message, sender, word=needs(greeting)):
            return word, self.state.value

    node = await world.start(entities=[Greeter], max_active=1)
    for key in "ab":
        assert await world.client.ref(Greeter, key).ask(None) == ("hello", 1)
    await asyncio.sleep(1)
    assert sorted(seen) == ["started a hello", "started b hello", "stopped a"]
    assert await world.client.ref(Greeter, "b").ask(None) == ("hello", 1)
    assert await world.client.ref(Greeter, "a").ask(None) == ("hello", 100)
    await world.stop(node)
    assert seen[-1] == "stopped a"


def meter(seen):
    """Return an entity class that notes its hooks, and runs the actions that it gets."""

    class Meter(Account, idle_timeout=10):
        def started(self):
            seen.append("started")

        def stopped(self):
            seen.append(f"stopped at {self.state.amount}")

    return Meter


def change(entity):
    entity.state.amount += 100


async def change_after(entity, seconds):
    await asyncio.sleep(seconds)
    change(entity)


def by_task(entity):
    entity.task = asyncio.create_task(change_after(entity, 1))


@simulated
async def test_the_instance_of_a_failed_turn_is_stopped_with_the_previous_state(world, caplog):
    async def fail_later(self):
        change(self)
        await asyncio.sleep(1)
        raise ZeroDivisionError

    cls = meter(seen := [])
    await world.start(entities=[cls])
    ref = world.client.ref(cls, "m")
    await ref.ask(Deposit(1))
    for fail in (lambda self: [change(self), 1 / 0], fail_later):
        with pytest.raises(ZeroDivisionError):
            await ref.ask(action(fail))
    await asyncio.sleep(20)
    assert seen == ["started", "stopped at 1"] * 2
    assert not [record for record in caplog.records if record.levelname != "INFO"]


@simulated
async def test_a_change_by_a_task_is_stored_with_the_next_turn(world):
    cls = meter([])
    node = await world.start(entities=[cls])
    ref = world.client.ref(cls, "m")
    await ref.ask(action(by_task))
    await asyncio.sleep(2)
    assert await ref.ask(Deposit(1)) == 101
    await world.replace(node, entities=[cls])
    assert await ref.ask(Deposit(1)) == 102


@pytest.mark.parametrize("verb", ["ask", "send"])
@pytest.mark.parametrize("is_concurrent", [False, True])
@simulated
async def test_a_change_by_started_is_undone_with_a_first_turn_that_fails(
    world, verb, is_concurrent
):
    class Visited(Account):
        def started(self):
            self.state.amount += 1

    await world.start(entities=[Visited])
    ref = world.client.ref(Visited, "v")
    calls = [getattr(ref, verb)("reject") for _ in range(3)]
    for group in [calls] if is_concurrent else [[call] for call in calls]:
        await asyncio.gather(*group, return_exceptions=True)
    await asyncio.sleep(60)
    assert await ref.ask(Deposit(0)) == 1


def test_a_test_engine_retries_a_start_while_it_advances():
    seen = []

    class Flaky(Account):
        def started(self):
            seen.append("started")
            if len(seen) <= 3:
                raise ConnectionError

        def receive(self, message, sender):
            seen.append(message)

    with testing.TestEngine(entities=[Flaky]) as engine:
        engine.ref(Flaky, "f").send("message")
        engine.advance("1d")
    assert seen == [*["started"] * 4, "message"]
