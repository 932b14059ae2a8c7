"""An operator sees the messages and followers of stored actors in metrics, logs and traces."""

import asyncio

import pytest

from holon_actors import ActorSystem, Rejected, StoredActor, handler
from holon_actors.viz import TraceRecorder, metrics_registry
from tests.actors.kit import PATIENT
from tests.stored.kit import Account, Ledger, simulated
from tests.stored.live.rooms import Room, watch


class Payer(StoredActor[Ledger]):
    @handler
    def pay(self, cents: int) -> None:
        self.send(Payee.ref("bob"), Payee.credit(cents))

    @handler
    async def wait(self) -> None:
        await asyncio.sleep(0)


class Payee(StoredActor[Ledger]):
    @handler
    def credit(self, cents: int) -> None:
        if cents < 0:
            raise Rejected("a credit cannot be negative")
        if cents == 0:
            raise ConnectionError("the bank is closed")
        self.emit(cents)


async def host_both(bank):
    """Return the host of the payers, and that of the payees."""
    return await bank.host(Payer, "a"), await bank.host(Payee, "b")


def read_metric(system, metric, name="Payee", **labels):
    return metrics_registry(system).get_sample_value(metric, {"name": name, **labels})


@simulated
async def test_the_attempts_of_messages_are_counted_apart_from_those_of_reminders(bank):
    _, host = await host_both(bank)
    for cents in (1, 2, 3, -1, 0):
        await bank.ref(Payer).ask(Payer.pay(cents))
    await asyncio.sleep(10)
    for outcome, count in {"handled": 3, "dead-letter": 1, "failed": 2}.items():
        assert read_metric(host, "holon_stored_messages_total", outcome=outcome) == count
        assert read_metric(host, "holon_stored_reminders_total", outcome=outcome) == 0


@pytest.mark.slow
@simulated
async def test_the_age_of_messages_grows_behind_a_failing_one_and_ends_with_it(bank):
    _, host = await host_both(bank)
    for cents in (0, 1):
        await bank.ref(Payer).ask(Payer.pay(cents))
    for waited_s in (50, 100, 150, 200, 250):
        await asyncio.sleep(50)
        age_s = read_metric(host, "holon_stored_message_age_seconds")
        assert age_s == pytest.approx(waited_s, abs=3)
        assert read_metric(host, "holon_stored_reminder_delay_seconds") == 0
    await asyncio.sleep(100)
    assert read_metric(host, "holon_stored_message_age_seconds") == 0


@simulated
async def test_the_sender_logs_messages_to_a_name_without_a_host(bank, stored_log):
    await bank.host(Payer)
    await bank.ref(Payer).ask(Payer.pay(1))
    await asyncio.sleep(17)
    assert "Payer has sent messages to Payee, which has no host" in stored_log.text


@simulated
async def test_a_host_counts_its_followers_until_they_leave(bank):
    async def follow(key):
        async for _ in bank.ref(Account, key).history(follow=True):
            pass

    host = await bank.host(Account)
    followers = [asyncio.create_task(follow(key)) for key in ("ada", "ada", "bob")]
    for _ in range(5):
        await asyncio.sleep(7)
        assert read_metric(host, "holon_stored_followers", "Account") == 2
    for follower in followers:
        follower.cancel()
    await asyncio.sleep(2)
    assert read_metric(host, "holon_stored_followers", "Account") == 0


@simulated
async def test_a_host_counts_the_followers_and_the_members_of_its_live_keys(bank):
    host = await bank.host(Room)
    visits = [("tea", "ada"), ("tea", "ada"), ("tea", None), ("chess", "ada")]
    watchers = [await watch(bank.ref(Room, key), member=name) for key, name in visits]
    for followers, members in [(4, 2), (3, 1), (2, 1), (1, 1)]:
        assert read_metric(host, "holon_stored_live_followers", "Room") == followers
        assert read_metric(host, "holon_stored_members", "Room") == members
        watchers.pop().task.cancel()
        await asyncio.sleep(1)


@pytest.mark.system
@pytest.mark.parametrize("ask_id", [None, "order-17"])
async def test_a_trace_continues_from_the_senders_handler_to_the_recipients(tmp_path, ask_id):
    options = PATIENT | {"bind": "tcp://127.0.0.1:0", "heartbeat": 2}  # A first ask may wait one.
    async with ActorSystem("a", **options) as payers, ActorSystem("b", **options) as payees:
        await payees.cluster.join(f"tcp://{payers.endpoint}", 30, voter=False)
        payers.cluster.host(Payer, store=tmp_path / "bank.db")
        payees.cluster.host(Payee, store=tmp_path / "bank.db")
        # The sender learns of the recipient's host here, so its message waits for no poll.
        await payers.cluster.ref(Payee, "eve").ask(Payee.credit(1))
        with TraceRecorder(payers) as sent, TraceRecorder(payees) as received:
            await payers.cluster.ref(Payer, "ada").ask(Payer.pay(1), id=ask_id)
            await anext(payees.cluster.ref(Payee, "bob").history(follow=True))
    (pay,) = sent.spans
    (credit,) = received.spans  # The wake that has made the key read its inbox has no span.
    assert (pay.name, credit.name) == ("Payer Payer.pay", "Payee Payee.credit")
    assert (credit.trace_id, credit.parent_id) == (pay.trace_id, pay.span_id)


@pytest.mark.parametrize("sample", [1, 0.2])
async def test_the_span_of_an_ask_with_an_id_has_the_name_of_the_users_message(sample):
    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(Payer, store=":memory:")
        ada = system.cluster.ref(Payer, "ada")
        await ada.ask(Payer.wait(), id="first")
        with TraceRecorder(system, sample=sample) as recorder:
            await asyncio.gather(*(ada.ask(Payer.wait(), id=str(number)) for number in range(200)))
    assert {span.name for span in recorder.spans} == {"Payer Payer.wait"}
