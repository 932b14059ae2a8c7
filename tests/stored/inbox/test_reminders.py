"""The reminders of stored actors."""

import asyncio
import itertools
from datetime import timedelta

import pytest

from holon_actors import ConfigError, Priority, Rejected, flows, handler
from holon_actors.durable.admin import drop_messages, replay_dead_letters
from holon_actors.stored.inbox import messages
from tests.stored.kit import Account, Meter, find_outcome, simulated

pytestmark = pytest.mark.slow

BOTH_MODES = pytest.mark.parametrize("cls", [Account, Meter], ids=["default", "save_every"])


def get_time():
    return asyncio.get_running_loop().time()


@BOTH_MODES
@pytest.mark.parametrize("idle_timeout", [2, 600], ids=["unloaded", "loaded"])
@simulated
async def test_a_reminder_fires_once_and_never_early(bank, cls, idle_timeout):
    await bank.host(cls, idle_timeout=idle_timeout)
    await bank.ref(cls).ask(cls.plan("bonus", 5, after=7))
    await asyncio.sleep(6.9)
    assert not await bank.read_cents(cls)
    await asyncio.sleep(1.3)
    assert await bank.read_cents(cls) == 5
    await asyncio.sleep(15)
    stored = await bank.read_stored(cls)
    assert (stored.state["cents"], stored.reminders) == (5, [])


@BOTH_MODES
@simulated
async def test_a_replaced_or_cancelled_reminder_does_not_fire(bank, cls):
    await bank.host(cls)
    account = bank.ref(cls)
    await account.ask(cls.plan("cancelled", 100, after=5))
    for _ in range(8):
        await account.ask(cls.plan("silence", 1, after=3))
        await account.ask(cls.cancel("cancelled"))
        await asyncio.sleep(2)
    assert await account.ask(cls.add(0)) == 0
    await asyncio.sleep(5)
    assert await account.ask(cls.add(0)) == 1


@simulated
async def test_a_periodic_reminder_goes_on_after_a_crash_and_ends_with_its_key(bank):
    await bank.host(Account)
    await bank.ref(Account).ask(Account.plan("rent", 1, after=10, every=100))
    await bank.crash_and_restart(down_s=20)
    assert await bank.read_cents(Account) == 1
    await asyncio.sleep(80)
    assert await bank.read_cents(Account) == 2
    await bank.ref(Account).ask(Account.close())
    assert not (await bank.read_stored(Account)).exists


@simulated
async def test_overdue_reminders_run_before_the_message_that_starts_the_actor(bank):
    def start(system):
        system.cluster.host(Account, store=bank.sim.store())

    account = bank.sim.node("lone", start=start).cluster.ref(Account, "ada")
    for number in range(100):
        await account.ask(Account.plan(str(number), 1, after=30))
    bank.sim.crash("lone")
    await asyncio.sleep(60)
    account = bank.sim.restart("lone").cluster.ref(Account, "ada")
    assert await account.ask(Account.add(0)) == 100


class Biller(Account):
    attempts = []  # noqa: RUF012  # Each test that reads it replaces it.
    error = None

    @handler
    def plan_bill(self, after: float, every: float | None = None) -> None:
        self.remind("bill", Biller.bill(), after=after, every=every)

    @handler
    async def bill(self) -> None:
        Biller.attempts.append(get_time())
        self.state.cents += 1
        if Biller.error == "hang":
            await asyncio.Event().wait()
        if Biller.error is not None:
            raise Biller.error


class QuickBiller(Biller, save_every="1h"):
    pass


@pytest.fixture
def attempts(monkeypatch):
    monkeypatch.setattr(Biller, "attempts", [])
    return Biller.attempts


class Clerk(Account):
    handled = []  # noqa: RUF012  # The test replaces it.

    @handler
    def plan_tasks(self, count: int, after: float) -> None:
        for number in range(count):
            self.remind(str(number), Clerk.do(number), after=after)

    @handler
    def do(self, task: int | str) -> None:
        Clerk.handled.append(task)
        self.state.cents += 1
        if task == 10:
            self.ref.tell(Clerk.do("told"))

    @handler
    def plan_loop(self, after: float) -> None:
        self.remind("loop", Clerk.loop(), after=after)

    @handler
    def loop(self) -> None:
        Clerk.handled.append("loop")
        self.remind("loop", Clerk.loop(), at=flows.now() - timedelta(hours=1))


@simulated
async def test_the_due_reminders_of_a_key_share_commits_and_let_other_messages_pass(
    bank, monkeypatch
):
    monkeypatch.setattr(Clerk, "handled", [])
    await bank.host(Clerk)
    await bank.ref(Clerk).ask(Clerk.plan_tasks(200, after=0.5))
    with bank.holding_commits():
        await asyncio.sleep(1)
        assert Clerk.handled == [*range(11), "told", *range(11, 200)]
    await asyncio.sleep(1)
    stored = await bank.read_stored(Clerk)
    assert (stored.state["cents"], stored.reminders) == (201, [])


@simulated
async def test_a_reminder_that_is_always_due_again_waits_for_its_commit(bank, monkeypatch):
    monkeypatch.setattr(Clerk, "handled", [])
    await bank.host(Clerk)
    await bank.ref(Clerk).ask(Clerk.plan_loop(after=0.5))
    with bank.holding_commits():
        await asyncio.sleep(1)
        assert Clerk.handled == ["loop"]
        bank.ref(Clerk).tell(Clerk.cancel("loop"))


@pytest.mark.parametrize(("cls", "error"), [(Biller, KeyError), (QuickBiller, PermissionError)])
@simulated
async def test_a_failing_reminder_is_retried_and_becomes_a_dead_letter(
    bank, cls, error, attempts, monkeypatch, stored_log
):
    monkeypatch.setattr(Biller, "error", error)
    await bank.host(cls)
    await bank.ref(cls).ask(cls.add(10))
    await bank.ref(cls).ask(cls.plan_bill(1))
    await asyncio.sleep(310)
    delays = [later - earlier for earlier, later in itertools.pairwise(attempts)]
    assert delays == pytest.approx([5, 25, 90, 180], abs=1.5)
    assert await bank.ref(cls).ask(cls.add(0)) == 10
    (letter,) = await bank.list_dead_letters()
    assert (letter.kind, letter.attempts) == ("reminder", 5)
    assert "the reminder 'bill' (Biller.bill) has failed, and is retried" in stored_log.text


@simulated
async def test_a_rejected_reminder_is_a_dead_letter_at_once_and_can_be_replayed(
    bank, attempts, monkeypatch
):
    monkeypatch.setattr(Biller, "error", Rejected("no card"))
    await bank.host(Biller, idle_timeout=2)
    await bank.ref(Biller).ask(Biller.plan_bill(1))
    await asyncio.sleep(10)
    (letter,) = await bank.list_dead_letters()
    monkeypatch.setattr(Biller, "error", None)
    await replay_dead_letters(bank.connect(), [letter.id])
    await asyncio.sleep(10)
    stored = await bank.read_stored(Biller)
    assert (stored.state["cents"], stored.waiting, len(attempts)) == (1, 0, 2)
    assert not [row_key for row_key in bank.sim.store().table.rows if row_key[:1] in b"WIRD"]


@simulated
async def test_a_dropped_reminder_takes_no_effect_on_a_loaded_key(bank):
    await bank.host(Account)
    await bank.ref(Account).ask(Account.add(1))
    await bank.ref(Account).ask(Account.plan("bonus", 5, after=10))
    await drop_messages(bank.connect(), "Account", "ada", reminders=["bonus"])
    await asyncio.sleep(15)
    assert await bank.ref(Account).ask(Account.add(0)) == 1


@simulated
async def test_a_reminder_that_keeps_killing_its_host_is_given_up(bank, attempts, monkeypatch):
    monkeypatch.setattr(Biller, "error", "hang")
    await bank.host(Biller)
    await bank.ref(Biller, "poison").ask(Biller.plan_bill(1, every=60))
    await bank.ref(Biller, "bystander").ask(Biller.plan("bonus", 5, after=4))
    crashes = 0
    for _ in range(120):
        await asyncio.sleep(1)
        if len(attempts) > crashes:
            crashes += 1
            bank.sim.crash("a")
            bank.sim.restart("a")
    (letter,) = await bank.list_dead_letters()
    assert (letter.key, crashes) == ("poison", 6)
    assert "PoisonMessage" in letter.error
    assert (await bank.read_stored(Biller, "poison")).reminders == []
    assert await bank.read_cents(Biller, "bystander") == 5


@simulated
async def test_a_reminder_that_old_code_cannot_read_outlasts_a_long_deploy(bank, monkeypatch):
    def fail_to_decode(*_):
        raise LookupError("no such class")

    await bank.host(Account)
    await bank.ref(Account).ask(Account.plan("bonus", 5, after=1))
    with monkeypatch.context() as old_code:
        old_code.setattr(messages, "message_of", fail_to_decode)
        await asyncio.sleep(400)
    await asyncio.sleep(100)
    assert (await bank.read_cents(Account), await bank.list_dead_letters()) == (5, [])


@simulated
async def test_a_reminder_without_a_handler_is_retried(bank):
    class Forgetful(Account):
        @handler
        def plan_text(self) -> None:
            self.remind("text", "nobody handles this", after=1)

    await bank.host(Forgetful)
    await bank.ref(Forgetful).ask(Forgetful.plan_text())
    await asyncio.sleep(10)
    failure = (await bank.read_stored(Forgetful)).failure
    assert failure.attempts == 2
    assert "MessageUnhandled" in failure.error


@simulated
async def test_a_stashed_reminder_stays_stored_until_it_is_handled(bank):
    class Pausing(Account):
        is_paused = False

        def receive(self, message, sender):
            if message in ("pause", "resume"):
                self.is_paused = message == "pause"
                return self.unstash_all()
            return self.stash() if self.is_paused else super().receive(message, sender)

    await bank.host(Pausing)
    account = bank.ref(Pausing)
    await account.ask(Pausing.plan("bonus", 5, after=2))
    await account.ask("pause")
    await asyncio.sleep(10)
    stored = await bank.read_stored(Pausing)
    assert (len(stored.reminders), stored.failure) == (1, None)
    await account.ask("resume")
    assert await account.ask(Pausing.add(0)) == 5
    assert (await bank.read_stored(Pausing)).reminders == []


@simulated
async def test_the_function_of_a_priority_mailbox_sees_no_wake(bank):
    ranked = []
    await bank.host(Account, mailbox=Priority(lambda message: ranked.append(message) or 0))
    await bank.ref(Account).ask(Account.plan("bonus", 5, after=2))
    await asyncio.sleep(5)
    assert await bank.read_cents(Account) == 5
    assert {type(message) for message in ranked} <= {Account.plan}


@simulated
async def test_a_key_that_has_expired_is_not_started_again(bank):
    starts = []

    class Session(Account):
        def started(self):
            starts.append(self.key)

        @handler
        def open(self) -> None:
            self.remind("expiry", Session.expire(), after=5)

        @handler
        async def expire(self) -> None:
            await asyncio.sleep(3)
            self.delete()
            self.stop()

    await bank.host(Session)
    await bank.ref(Session).ask(Session.open())
    await asyncio.sleep(30)
    assert starts == ["ada"]


@simulated
async def test_a_key_that_cannot_start_keeps_its_reminder(bank):
    failed_starts = []

    class Fragile(Account):
        def __init__(self, key):
            if 10 < bank.sim.time() < 60:
                failed_starts.append(key)
                raise KeyError("BANK_URL")

    await bank.host(Fragile, idle_timeout=2)
    await bank.ref(Fragile).ask(Fragile.plan("bonus", 5, after=10))
    await asyncio.sleep(100)
    assert 3 <= len(failed_starts) <= 7
    assert await bank.read_cents(Fragile) == 5


@pytest.mark.parametrize("troubled", ["a", "b"])
@simulated
async def test_a_host_without_its_store_holds_up_only_its_own_reminders(bank, troubled):
    for node in ("a", "b"):
        await bank.host(Account, node, idle_timeout=2)
    healthy_keys = []
    for key in map(str, range(10)):
        await bank.ref(Account, key).ask(Account.plan("bonus", 5, after=10))
        if await bank.ref(Account, key).ask(Account.locate()) != troubled:
            healthy_keys.append(key)
    bank.sim.network.cut(troubled, "store")
    await asyncio.sleep(30)
    assert {await bank.read_cents(Account, key) for key in healthy_keys} == {5}
    bank.sim.network.heal()


@pytest.mark.parametrize("hook", ["__init__", "started"])
@simulated
async def test_remind_at_each_start_is_refused(bank, hook):
    def remind(self, *_):
        self.remind("bonus", Account.add(1), after=5)

    cls = type("Eager", (Account,), {hook: remind})
    await bank.host(cls)
    error = await find_outcome(bank.ref(cls).ask(Account.add(0)))
    assert isinstance(error, ConfigError) or "call it in a handler" in str(error)


@pytest.mark.parametrize("mistake", ["called on self", "method", "not called"])
@simulated
async def test_a_reminder_without_a_message_is_an_error_that_changes_nothing(bank, mistake):
    class Hasty(Account):
        @handler
        def plan_closing(self) -> None:
            if mistake == "called on self":
                self.remind("closing", self.close(), after=5)
            self.remind("closing", self.close if mistake == "method" else Hasty.close, after=5)

    await bank.host(Hasty)
    await bank.ref(Hasty).ask(Account.add(3))
    error = await find_outcome(bank.ref(Hasty).ask(Hasty.plan_closing()))
    assert "call the handler on its class" in str(error)
    assert await bank.ref(Hasty).ask(Account.add(0)) == 3


class Clock(Account):
    def started(self):
        self.started_at = flows.now().timestamp()

    @handler
    async def tell_times(self, fails: bool) -> list[float]:
        if fails:
            raise RuntimeError
        return [self.started_at, flows.now().timestamp()]


@simulated
async def test_now_is_the_time_of_the_store_also_after_a_restart(bank):
    await bank.host_all(Clock)
    bank.sim.skew("a", offset=-3600)
    await asyncio.sleep(60)
    await find_outcome(bank.ref(Clock).ask(Clock.tell_times(True)))
    times = await bank.ref(Clock).ask(Clock.tell_times(False))
    assert times == pytest.approx([(await bank.connect().read([])).now] * 2, abs=5)
