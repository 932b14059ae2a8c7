"""Entities without `await`, and from other threads than that of their engine."""

import asyncio

import pytest

from holon_actors import ConfigError, blocking, flow, flows, message
from holon_actors.durable import DurableEngine, EntityRef
from tests.durable.bank import Account, Balance, Deposit, Read, action


@message
class Friends:
    refs: set[EntityRef]


@pytest.fixture
def store(tmp_path):
    return tmp_path / "bank.db"


@pytest.mark.system
def test_a_blocking_reference_asks_sends_and_reads_the_history(store):
    with blocking.DurableEngine(store, entities=[Account]) as engine:
        ada = engine.ref(Account, "ada")
        ada.send(Deposit(1))
        assert [ada.ask(Deposit(2), id="once") for _ in range(2)] == [3, 3]
        ada.ask(action(lambda account: [account.emit(at) for at in range(450)]))
        with pytest.raises(ZeroDivisionError):
            ada.ask(action(lambda account: 1 / 0))
        with pytest.raises(blocking.BlockedLoop):
            ada.ask(action(lambda account: engine.ref(Account, "bob").ask(Read())))
    assert list(ada.history(after=1)) == [(at + 1, at) for at in range(1, 450)]
    engine.shutdown()


@pytest.mark.system
def test_a_blocking_reference_is_an_ordinary_one_in_a_message_and_blocks_in_a_reply(store):
    class Social(Account):
        def receive(self, message, sender):
            if isinstance(message, Friends):
                (self.state.friend,) = message.refs
                assert type(self.state.friend) is EntityRef
                self.send(self.state.friend, Deposit(0))
            return self.state

    with blocking.DurableEngine(store, entities=[Account, Social]) as engine:
        bob = engine.ref(Account, "bob")
        state = engine.ref(Social, "ada").ask(Friends({bob}), id="once")
        assert state == Balance(friend=bob) == Balance(friend=EntityRef("Account", "bob"))
        assert state.friend.ask(Deposit(4)) == 4


@pytest.mark.system
def test_a_step_in_a_thread_asks_an_entity_but_a_durable_function_may_not_block(store):
    @flow(isolation="thread")
    def pay(key: str) -> int:
        ref = blocking.EntityRef.of(Account.ref(key))
        return ref.ask(Deposit(5), id=flows.idempotency_key())

    @flow(durable=True)
    async def job(key: str) -> int:
        await flows.step(pay, key)
        with pytest.raises(ConfigError, match="would not be a step"):
            blocking.EntityRef.of(Account.ref(key)).ask(Deposit(1))
        return await Account.ref(key).ask(Deposit(1))

    with blocking.DurableEngine(store, [job], entities=[Account]) as engine:
        assert engine.execute(job, "ada") == 6


@pytest.mark.system
def test_another_event_loop_asks_a_host_that_has_no_bind(store):
    async def main():
        async with DurableEngine(store, entities=[Account]) as engine:
            ada = engine.ref(Account, "ada")
            return await asyncio.to_thread(asyncio.run, ada.ask(Deposit(1)))

    assert asyncio.run(main()) == 1
