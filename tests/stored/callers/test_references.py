"""The one kind of reference that a key has, and the names that older classes may keep."""

import asyncio
import copy
import pickle
from dataclasses import dataclass, field
from unittest import mock

import pytest
from pydantic import BaseModel

from holon_actors import (
    ActorSystem,
    ConfigError,
    DurableEngine,
    StoredActor,
    StoredRef,
    blocking,
    flow,
    handler,
)
from holon_actors.testing import get_effects
from tests.stored.kit import Account, Payer, simulated


@dataclass
class Friends:
    best: StoredRef | None = None
    in_order: list[StoredRef] = field(default_factory=list)
    in_a_set: set[StoredRef] = field(default_factory=set)
    by_ref: dict[StoredRef, int] = field(default_factory=dict)


class FriendsModel(BaseModel):
    best: StoredRef | None = None
    in_order: list[StoredRef] = []
    in_a_set: set[StoredRef] = set()
    by_ref: dict[StoredRef, int] = {}


class Social:
    @handler
    def greet(self, key: str) -> None:
        self.send(type(self).ref(key), Social.befriend())

    @handler
    def befriend(self, *, sender: StoredRef | None = None) -> None:
        self.state.best = sender
        self.state.in_order.append(sender)
        self.state.in_a_set.add(sender)
        self.state.by_ref[sender] = 1

    @handler
    def read(self) -> object:
        return self.state

    @handler
    async def visit_all(self) -> list[str]:
        async def visit(friend):
            return await friend.ask(Social.get_key())

        return await asyncio.gather(*map(visit, self.state.in_order))

    @handler
    def get_key(self) -> str:
        return self.key


class User(StoredActor[Friends], Social):
    pass


class ModelUser(StoredActor[FriendsModel], Social):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("cls", [User, ModelUser])
@simulated
async def test_a_sender_is_the_reference_of_its_key_and_outlasts_a_crash(bank, cls):
    await bank.host(cls)
    ada = bank.ref(cls, "a/d a")
    await ada.ask(Social.greet("bob"))
    await asyncio.sleep(1)
    await bank.crash_and_restart()
    state = await bank.ref(cls, "bob").ask(Social.read())
    assert state.best == cls.ref("a/d a") == ada
    assert (state.best.key, state.in_a_set, state.by_ref) == ("a/d a", {ada}, {ada: 1})
    assert await bank.ref(cls, "bob").ask(Social.visit_all()) == ["a/d a"]
    assert (await bank.read_stored(cls, "bob")).state["best"] == str(ada.address)


def test_the_json_of_a_reference_is_its_address():
    as_json = FriendsModel(best=User.ref("ada")).model_dump(mode="json")
    assert as_json["best"] == "holon://cluster/keyed/User/ada"


@pytest.mark.parametrize(
    "call",
    [
        lambda ref: ref.ask(Account.add(1)),
        lambda ref: ref.ask(Account.add(1), id="1"),
        lambda ref: ref.tell(Account.add(1)),
        lambda ref: ref.stream(Account.add(1)),
        lambda ref: ref.history(),
    ],
    ids=["ask", "ask with an id", "tell", "stream", "history"],
)
async def test_outside_of_an_actor_the_error_names_cluster_ref(call):
    async with ActorSystem("bank") as system:
        system.cluster.host(Account, store=":memory:")
        with pytest.raises(ConfigError, match=r"system\.cluster\.ref\(Account, key\)"):
            await call(Account.ref("ada"))


def test_a_reference_needs_no_system_to_be_copied_or_pickled():
    ref = Account.ref("ada")
    assert copy.deepcopy(ref) == pickle.loads(pickle.dumps(ref)) == ref != Account.ref("bob")
    with pytest.raises(ConfigError, match="must be a string"):
        Account.ref(17)


@flow
async def get_key(ref: StoredRef) -> str:
    return ref.key


async def test_a_reference_can_be_the_input_of_a_job():
    async with DurableEngine(":memory:", flows=[get_key]) as engine:
        job = await engine.submit(get_key, Account.ref("ada"))
        assert await job == "ada"


@pytest.mark.slow
def test_the_blocking_api_has_ids_and_histories():
    with blocking.ActorSystem("bank", ask_timeout=60) as system:
        system.cluster.host(Payer, store=":memory:")
        ada = system.cluster.ref(Payer, "ada")
        bob = system.cluster.ref(Payer, "bob")
        assert [ada.ask(Account.add(1), id="1"), ada.ask(Account.add(1), id="1")] == [1, 1]
        assert ada.ask_future(Account.add(1), id="1").result() == 1
        ada.ask(Payer.pass_on(bob, [Payer.say(["hello", ada])]), id="2")
        assert next(bob.history(follow=True, timeout=60)) == (1, "hello")
        assert list(bob.history(after=1)) == [(2, Payer.ref(ada.key))]


class Shop(Payer):
    @handler
    def check_out(self) -> str:
        self.send(Account.ref("till"), Account.note(self.state.notes))
        self.emit(self.state.notes)
        self.remind("survey", Account.add(1), after="1d")
        self.remind("expiry", Account.close(), after="1h")
        self.cancel_reminder("expiry")
        self.state.notes.append("too late")
        return self.submit("mail", self.key)


def test_a_direct_call_shows_its_effects_as_they_were():
    shop = Shop("ada")
    job_id = shop.check_out()
    effects = get_effects(shop)
    assert effects.messages == [(Account.ref("till"), Account.note([]))]
    assert (effects.jobs, effects.events) == ({job_id: ("mail", "ada")}, [[]])
    assert effects.reminders == {"survey": Account.add(1)}
    assert get_effects(Shop("bob")).messages == []
    with pytest.raises(ConfigError, match="that the test has built"):
        get_effects(Shop)


# --- classes that had these names before Holon did ---

NAMES = pytest.mark.parametrize("name", ["send", "submit", "emit"])


def test_an_autospec_has_holons_methods_and_any_attribute_of_ref():
    actor = mock.create_autospec(Account, instance=True)
    actor.emit("opened")
    actor.emit.assert_called_once_with(event="opened")
    actor.ref.tell("hello")
    actor.ref.tell.assert_called_once_with("hello")
