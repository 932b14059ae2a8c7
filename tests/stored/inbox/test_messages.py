"""The messages and jobs that stored actors commit with their state."""

import asyncio
from unittest import mock

import pytest

from holon_actors import (
    Actor,
    Bounded,
    CodecError,
    ConfigError,
    DurableEngine,
    Entity,
    Priority,
    Rejected,
    flow,
    handler,
)
from holon_actors.durable import EntityRef, JobUpdate, StoreUnavailable
from holon_actors.durable.admin import replay_dead_letters
from holon_actors.stored.inbox import messages as stored_messages
from holon_actors.stored.turns import effects
from tests.stored.kit import Account, Ledger, Payer, QuickPayer, find_outcome, simulated

pytestmark = pytest.mark.slow

BOTH_MODES = pytest.mark.parametrize("cls", [Payer, QuickPayer], ids=["default", "save_every"])


def list_notes(*texts):
    return [Account.note(text) for text in texts]


async def send_to_bob(bank, messages, cls=Payer, **options):
    await bank.ref(cls).ask(Payer.pass_on(Payer.ref("bob"), messages, **options))


async def read_bob(bank, timeout=None):
    return await bank.ref(Payer, "bob").ask(Account.note(None), timeout)


@BOTH_MODES
@simulated
async def test_an_ask_after_the_reply_finds_the_messages_handled_in_order(bank, cls):
    await bank.host_all(Payer, QuickPayer)
    await send_to_bob(bank, list_notes("1", "2", "3"), cls)
    if cls is QuickPayer:
        await asyncio.sleep(0.1)  # This reply has not waited for the store.
    assert await read_bob(bank) == ["1", "2", "3"]
    await asyncio.sleep(0.1)
    assert bank.count_rows(b"I") == bank.count_rows(b"W") == 0


@simulated
async def test_the_message_of_a_failed_handler_is_not_sent(bank):
    await bank.host_all(Payer)
    with pytest.raises(PermissionError):
        await send_to_bob(bank, list_notes("undone"), fails=True)
    await send_to_bob(bank, list_notes("kept"))
    await asyncio.sleep(5)
    assert await read_bob(bank) == ["kept"]


@simulated
async def test_a_message_of_a_key_on_the_same_host_does_not_pass_an_earlier_send(bank):
    async with DurableEngine(bank.sim.store(), entities=[Payer]) as engine:
        ada = engine.ref(Payer, "ada")
        bob = engine.ref(Payer, "bob")
        expected = []
        for number in range(5):
            await bob.send(Account.note(f"caller {number}"))
            await ada.ask(Payer.pass_on(Payer.ref("bob"), list_notes(f"key {number}")))
            expected += [f"caller {number}", f"key {number}"]
            await asyncio.sleep(5.1)
        assert await bob.ask(Account.note(None)) == expected


class Quitter(Account):
    @handler
    def quit(self) -> None:
        self.stop()


@simulated
async def test_a_sent_message_that_starts_and_stops_its_key_drops_no_other(bank):
    async with DurableEngine(bank.sim.store(), entities=[Quitter]) as engine:
        ada = engine.ref(Quitter, "ada")
        await ada.send(Quitter.quit())
        ada.tell(Account.note("told"))
        assert await ada.ask(Account.note("asked")) == ["told", "asked"]


ATTEMPTS = []


class Replier(Payer):
    @handler
    async def add_and_reply(self, cents: int, failures: int) -> None:
        self.state.cents += cents
        self.reply("added")
        ATTEMPTS.append(self.key)
        await asyncio.sleep(1)
        if len(ATTEMPTS) <= failures:
            raise PermissionError

    def unhandled(self, message):
        self.state.notes.append(repr(message))


@pytest.mark.parametrize("fault", ["none", "exception", "crash"])
@simulated
async def test_a_reply_to_a_sent_message_stores_nothing_and_reaches_nobody(bank, fault):
    ATTEMPTS.clear()
    await bank.host_all(Replier)
    credit = Replier.add_and_reply(500, failures=int(fault == "exception"))
    await bank.ref(Replier).ask(Payer.pass_on(Replier.ref("bob"), [credit]))
    await asyncio.sleep(0.5)
    if fault == "crash":
        await bank.crash_and_restart()
    await asyncio.sleep(20)
    assert len(ATTEMPTS) == (1 if fault == "none" else 2)
    assert await bank.read_cents(Replier, "bob") == 500
    assert await bank.ref(Replier).ask(Account.note(None)) == []


class Greeter(Payer):
    async def started(self):
        self.send(Payer.ref("bob"), Account.note(self.key))
        await asyncio.sleep(1)
        if self.key == "broken":
            raise PermissionError


@simulated
async def test_started_sends_only_if_it_succeeds(bank):
    await bank.host_all(Payer, Greeter)
    for key in ("broken", "sound"):
        await find_outcome(bank.ref(Greeter, key).ask(Account.add(0)))
    await asyncio.sleep(5)
    assert await read_bob(bank) == ["sound"]


@pytest.mark.parametrize("idle_timeout", [2, 600], ids=["unloaded", "loaded"])
@simulated
async def test_a_failing_message_holds_up_later_ones_until_it_is_a_dead_letter(bank, idle_timeout):
    await bank.host_all(Payer, idle_timeout=idle_timeout)
    await send_to_bob(bank, [Account.note("1"), Payer.refuse(is_final=False), Account.note("2")])
    await asyncio.sleep(290)
    assert await read_bob(bank, timeout=0.5) == ["1"]
    await asyncio.sleep(20)
    assert await read_bob(bank) == ["1", "2"]
    (letter,) = await bank.list_dead_letters()
    assert (letter.kind, letter.attempts, letter.sender) == ("message", 5, ("Payer", "ada"))
    assert bank.count_rows(b"W") == 0


@simulated
async def test_rejected_skips_the_retries_and_a_replay_keeps_the_sender(bank):
    await bank.host_all(Payer)
    await send_to_bob(bank, [Payer.refuse(is_final=True), Account.note("next")])
    await asyncio.sleep(1)
    assert await read_bob(bank) == ["next"]
    (letter,) = await bank.list_dead_letters()
    await replay_dead_letters(bank.connect(), [letter.id])
    await asyncio.sleep(3)
    (again,) = await bank.list_dead_letters()
    assert (again.id != letter.id, again.attempts, again.sender) == (True, 1, ("Payer", "ada"))


@pytest.mark.parametrize(
    "mailbox",
    [None, Bounded(3), Bounded(3, "drop-old"), Priority(lambda message: 0)],
    ids=["default", "bounded", "drop-old", "priority"],
)
@simulated
async def test_a_backlog_neither_delays_nor_displaces_an_ask(bank, mailbox):
    await bank.host_all(Payer, mailbox=mailbox)
    for number in range(30):
        await send_to_bob(bank, [Payer.note_slowly(str(number), 1)])
    for _ in range(8):
        assert len(await read_bob(bank, timeout=2.5)) < 30
    await asyncio.sleep(30)
    assert await read_bob(bank) == [str(number) for number in range(30)]


@simulated
async def test_a_move_does_not_wait_for_a_backlog(bank):
    old_host = await bank.host_all(Payer)
    await send_to_bob(bank, [Payer.note_slowly(str(number), 1) for number in range(60)])
    await bank.host_all(Payer, node="b")
    began_at = bank.sim.time()
    assert not (await old_host.shutdown()).abandoned
    assert bank.sim.time() - began_at < 5
    await asyncio.sleep(70)
    assert await read_bob(bank) == [str(number) for number in range(60)]


class Session(Payer):
    def __init__(self, key, starts):
        starts.append(key)

    @handler
    def end(self) -> None:
        self.delete()
        self.stop()

    @handler
    def add_when_open(self, cents: int) -> None:
        if not self.state.notes:
            self.stash()
            return
        self.state.cents += cents

    @handler
    def decline(self) -> None:
        raise Rejected("no")

    @handler
    def look_again(self) -> None:
        self.unstash_all()

    @handler
    def open(self) -> None:
        self.state.notes.append("open")
        self.unstash_all()


@simulated
async def test_a_late_notice_starts_no_actor_and_a_later_message_does(bank):
    starts = []
    await bank.host_all(Payer)
    await bank.host(Session, node="b", starts=starts)
    await asyncio.sleep(5)
    session = Session.ref("1")
    await bank.ref(Payer).ask(Payer.pass_on(session, [Account.add(1), Session.end()]))
    await asyncio.sleep(20)
    assert (starts, await bank.read_cents(Session, "1")) == (["1"], None)
    await bank.ref(Payer).ask(Payer.pass_on(session, [Session.end(), Account.add(5)]))
    await asyncio.sleep(0.2)  # The next actor does not wait for a poll.
    assert await bank.read_cents(Session, "1") == 5


@pytest.mark.parametrize(("opens_after_s", "cents", "letters"), [(60, 7, 0), (400, 0, 1)])
@simulated
async def test_a_stashed_message_waits_for_five_minutes(bank, opens_after_s, cents, letters):
    await bank.host_all(Payer)
    await bank.host(Session, node="b", starts=[])
    await bank.ref(Payer).ask(Payer.pass_on(Session.ref("1"), [Session.add_when_open(7)]))
    await asyncio.sleep(opens_after_s)
    await bank.ref(Session, "1").ask(Session.open())
    assert await bank.ref(Session, "1").ask(Account.add(0)) == cents
    assert len(await bank.list_dead_letters()) == letters


@simulated
async def test_a_rejected_message_that_has_changed_nothing_restarts_no_actor(bank):
    starts = []
    await bank.host_all(Payer)
    await bank.host(Session, node="b", starts=starts)
    await bank.ref(Payer).ask(Payer.pass_on(Session.ref("1"), [Session.decline(), Account.add(1)]))
    await asyncio.sleep(10)
    assert (starts, await bank.read_cents(Session, "1")) == (["1"], 1)
    assert len(await bank.list_dead_letters()) == 1


@simulated
async def test_a_message_that_is_stashed_again_and_again_waits_no_longer(bank):
    await bank.host_all(Payer)
    await bank.host(Session, node="b", starts=[])
    session = bank.ref(Session, "1")
    await bank.ref(Payer).ask(Payer.pass_on(session, [Session.add_when_open(7), Account.add(1)]))
    for _ in range(6):
        await asyncio.sleep(60)
        await session.ask(Session.look_again())
    assert await session.ask(Account.add(0)) == 1
    assert len(await bank.list_dead_letters()) == 1


@pytest.mark.parametrize("mailbox", [Bounded(4), Bounded(4, "drop-old")], ids=repr)
@simulated
async def test_a_poll_neither_waits_for_a_full_mailbox_nor_displaces_a_message(bank, mailbox):
    await bank.host_all(Payer, mailbox=mailbox)
    bob = bank.ref(Payer, "bob")
    bob.tell(Payer.note_slowly("slow", 70))
    await asyncio.sleep(1)
    for message in list_notes(*"abcd"):
        bob.tell(message)
    async with DurableEngine(bank.sim.store()) as engine:
        await engine.ref("Payer", "bob").send(Account.note("stored"))
    await asyncio.sleep(71)
    assert await read_bob(bank) == ["slow", *"abcd", "stored"]


class Plain(Actor):
    def __init__(self, key):
        pass


class Elsewhere(Account):
    pass


class Careless(Payer):
    @handler
    def try_to_send(self, mistake: str) -> None:
        recipients = {
            "plain": self.system.cluster.ref(Plain, "1"),
            "plain by name": self.system.cluster.ref("Plain", "1"),
            "spawned": self.parent,
            "other store": Elsewhere.ref("1"),
            "unhosted": Account.ref("1"),
        }
        messages = {"concurrent": Payer.read_beside(), "called on self": self.note_nothing()}
        self.send(recipients.get(mistake, self.ref), messages.get(mistake, Account.add(1)))

    def note_nothing(self):
        return None


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        ("plain", "stores nothing"),
        ("plain by name", "stores nothing"),
        ("spawned", "is no reference"),
        ("other store", "another store"),
        ("concurrent", "is concurrent"),
        ("called on self", "is no message"),
    ],
)
@simulated
async def test_a_message_that_could_never_arrive_fails_at_the_call(bank, mistake, text):
    system = await bank.host_all(Careless)
    system.cluster.host(Plain)
    system.cluster.host(Elsewhere, store=":memory:")
    await asyncio.sleep(5)
    with pytest.raises(ConfigError, match=text):
        await bank.ref(Careless).ask(Careless.try_to_send(mistake))


@simulated
async def test_a_message_without_a_host_is_reported_once_and_waits(bank, stored_log):
    await bank.host_all(Careless)
    for _ in range(3):
        await bank.ref(Careless).ask(Careless.try_to_send("unhosted"))
        await asyncio.sleep(20)
    assert stored_log.text.count("has sent messages to Account, which has no host") == 1
    await bank.host_all(Account, node="b")
    await asyncio.sleep(5)
    assert await bank.read_cents(Account, "1") == 3


@simulated
async def test_a_message_for_a_concurrent_method_by_name_is_a_dead_letter(bank):
    await bank.host_all(Payer)
    await bank.ref(Payer).ask(Payer.pass_on(bank.ref("Payer", "bob"), [Payer.read_beside()]))
    await asyncio.sleep(1)
    (letter,) = await bank.list_dead_letters()
    assert "is concurrent" in letter.error


class Book(Entity[Ledger]):
    @handler
    def record(self, *, sender=None) -> None:
        self.send(sender, Clerk.confirm(type(sender).__name__))

    @handler
    def audit(self, clerk: str) -> None:
        self.send(Clerk.ref(clerk), Clerk.confirm("audit"))


class Clerk(Payer):
    @handler
    def confirm(self, text: str, *, sender=None) -> None:
        self.state.notes.append(f"{text} from {type(sender).__name__}")


@simulated
async def test_entities_and_stored_actors_send_to_each_other(bank):
    await bank.host_all(Clerk)
    async with DurableEngine(bank.sim.store(), entities=[Book]) as engine:
        await bank.ref(Clerk).ask(Payer.pass_on(EntityRef("Book", "main"), [Book.record()]))
        await asyncio.sleep(3)
        await engine.ref(Book, "main").ask(Book.audit("ada"))
        await engine.ref("Clerk", "ada").send(Clerk.confirm("coupon"))
        await asyncio.sleep(3)
    expected = ["EntityRef from EntityRef", "audit from EntityRef", "coupon from NoneType"]
    assert await bank.ref(Clerk).ask(Account.note(None)) == expected


@flow
async def double(cents: int) -> int:
    return 2 * cents


class Investor(Payer):
    @handler
    def invest(self, cents: int, fails: bool = False) -> str:
        job_id = self.submit(double, cents, notify=True)
        if fails:
            raise PermissionError
        return job_id

    def receive(self, message, sender):
        if isinstance(message, JobUpdate):
            self.state.cents += message.result
            return None
        return super().receive(message, sender)


@simulated
async def test_a_job_exists_with_its_reply_and_notifies_its_key(bank):
    await bank.host_all(Investor)
    async with DurableEngine(bank.sim.store(), flows=[double]) as engine:
        await find_outcome(bank.ref(Investor).ask(Investor.invest(100, fails=True)))
        job_id = await bank.ref(Investor).ask(Investor.invest(4))
        assert await engine.job(job_id) == 8
        await asyncio.sleep(10)
    assert await bank.read_cents(Investor) == 8


@pytest.mark.parametrize(
    "message",
    [Payer.pass_on(Payer.ref("bob"), [Account.add(1)]), Payer.say(["line"]), Investor.invest(1)],
    ids=["send", "emit", "submit"],
)
@simulated
async def test_the_effects_of_an_outage_have_one_bound(bank, monkeypatch, message):
    class QuickInvestor(Investor, save_every=5):
        pass

    monkeypatch.setattr(effects, "_OUTAGE_EFFECTS_MAX", 10)
    await bank.host_all(Payer, QuickInvestor)
    investor = bank.ref(QuickInvestor)
    await investor.ask(Account.add(1))
    with bank.refusing_commits():
        await asyncio.sleep(30)
        outcomes = [await find_outcome(investor.ask(message)) for _ in range(12)]
    assert [type(outcome) is StoreUnavailable for outcome in outcomes] == [False] * 10 + [True] * 2
    await asyncio.sleep(10)
    assert not isinstance(await find_outcome(investor.ask(message)), Exception)


@simulated
async def test_a_message_that_old_code_cannot_read_runs_soon_after_the_deploy(
    bank, monkeypatch, stored_log
):
    def fail_to_read(*_):
        raise CodecError("the class is not known here")

    await bank.host_all(Payer)
    with monkeypatch.context() as old_code:
        old_code.setattr(stored_messages, "message_of", fail_to_read)
        await send_to_bob(bank, list_notes("new", "later"))
        await asyncio.sleep(1_000)
    await asyncio.sleep(6)
    assert await read_bob(bank) == ["new", "later"]
    assert stored_log.text.count("may be older than its sender's") == 1


class Mailer(Payer):
    """Its handler saves a change, and then does what `after_save` names."""

    after_save = "nothing"

    @handler
    async def credit_and_mail(self, cents: int) -> None:
        self.state.cents += cents
        await self.save()
        if self.after_save == "raises":
            raise ConnectionError("the mail server is away")
        await asyncio.sleep(20)


@pytest.mark.parametrize(
    ("after_save", "dead_letters"), [("nothing", 0), ("raises", 1), ("crashes", 1)]
)
@simulated
async def test_a_message_counts_once_although_its_handler_saves(bank, after_save, dead_letters):
    await bank.host_all(Mailer)
    messages = [Mailer.credit_and_mail(10), Account.add(1)]
    with mock.patch.object(Mailer, "after_save", after_save):
        await bank.ref(Mailer).ask(Mailer.pass_on(Mailer.ref("bob"), messages))
        await asyncio.sleep(5)
        if after_save == "crashes":
            await bank.crash_and_restart()
        await asyncio.sleep(400)
    assert await bank.read_cents(Mailer, "bob") == 11
    assert len(await bank.list_dead_letters()) == dead_letters
