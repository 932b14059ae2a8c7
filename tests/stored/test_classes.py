"""Stored actors on real stores, their options, and the mistakes of their authors."""

import asyncio
import logging
import subprocess
import sys
from dataclasses import dataclass
from typing import Annotated, Generic, TypeVar

import pytest
from pydantic import AfterValidator, BaseModel, Field, create_model

from holon_actors import Actor, ActorSystem, ConfigError, StoredActor, blocking, handler
from holon_actors.actors.kernel.message import wire_name
from holon_actors.durable import StateUnreadable
from holon_actors.viz import TraceRecorder
from tests.actors.kit import PATIENT
from tests.stored.kit import Account, Ledger, Meter
from tests.support.ports import free_ports
from tests.support.waiting import until

S = TypeVar("S")


@pytest.mark.slow
@pytest.mark.parametrize("cls", [Account, Meter], ids=["default", "save_every"])
@pytest.mark.parametrize("key", ["ada", "'; DROP TABLE holon; --\0\n%s" + "é" * 400])
async def test_a_state_and_a_reminder_outlive_their_system(store_url, cls, key):
    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(cls, store=store_url)
        await system.cluster.ref(cls, key).ask(cls.add(5))
        await system.cluster.ref(cls, key).ask(cls.plan("bonus", 1, after=0.2))
    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(cls, store=store_url)
        async with asyncio.timeout(30):
            while await system.cluster.ref(cls, key).ask(cls.add(0)) != 6:  # noqa: ASYNC110
                await asyncio.sleep(0.02)


@pytest.mark.slow
def test_the_blocking_api_hosts_a_stored_actor(tmp_path):
    for expected in (5, 10):
        with blocking.ActorSystem("bank", **PATIENT) as system:
            system.cluster.host(Account, store=tmp_path / "bank.db")
            assert system.cluster.ref(Account, "ada").ask(Account.add(5)) == expected


async def test_a_test_builds_the_actor_by_itself():
    class Greeter(Account):
        def __init__(self, key, greeting):
            self.state.notes.append(f"{greeting} {self.key}")

    account = Greeter("ada", "hello")
    account.plan("bonus", 1, after=5)
    await account.save()
    assert (account.add(5), account.state.notes) == (5, ["hello ada"])
    account.close()
    assert account.state == Ledger()


def test_an_actor_that_a_test_has_built_logs_and_says_what_else_it_lacks(caplog):
    account = Account("ada")
    account.log.warning("overdrawn")
    assert "Account" in caplog.text
    assert not hasattr(account, "ref")
    for use in (lambda: account.system, account.stop, lambda: account.schedule(1, "tick")):
        with pytest.raises(AttributeError, match="this Account was built directly"):
            use()


SECRET = "open sesame"


class OldLock(BaseModel):
    code: str


class NewLock(BaseModel):
    code: str = Field(repr=False)
    maker: str


def reject_lock(lock):
    raise LookupError("no such maker")


@pytest.mark.parametrize(
    ("hint", "upgrade", "text"),
    [
        (NewLock, None, "['maker'] Field required"),
        (OldLock, lambda _: NewLock(code=SECRET), "raised ValidationError: ['maker']"),
        (OldLock, lambda _: [SECRET], "returned a list"),
        (Annotated[OldLock, AfterValidator(reject_lock)], None, "in reject_lock"),
    ],
    ids=["new field", "failed upgrade", "wrong result of an upgrade", "bug in a validator"],
)
async def test_the_log_of_an_unreadable_state_has_the_cause_and_no_value(
    hint, upgrade, text, tmp_path, caplog
):
    def define_safe(lock_hint, version=1):
        class Safe(
            StoredActor[create_model("Door", lock=(lock_hint | None, None))], version=version
        ):
            @handler
            def lock(self) -> None:
                self.state.lock = OldLock(code=SECRET)

        if version > 1:
            Safe.upgrade = classmethod(lambda cls, state, version: upgrade(state))
        return Safe

    async def lock(cls):
        async with ActorSystem("vault", ask_timeout=60) as system:
            system.cluster.host(cls, store=tmp_path / "safes.db")
            await system.cluster.ref(cls, "one").ask(cls.lock())

    await lock(define_safe(OldLock))
    with pytest.raises(StateUnreadable):
        await lock(define_safe(hint, version=1 if upgrade is None else 2))
    assert text in caplog.text
    assert SECRET not in caplog.text


async def test_a_generic_base_takes_a_model_and_further_arguments():
    class Profile(BaseModel):
        name: str = ""

    class Base(StoredActor[S], Generic[S]):
        def __init__(self, key, prefix):
            self.prefix = prefix

    class User(Base[Profile], name="people"):
        @handler
        def rename(self, name: str) -> str:
            self.state = Profile(name=self.prefix + name)
            return self.state.name

    async with ActorSystem("site", **PATIENT) as system:
        system.cluster.host(User, store=":memory:", prefix="Dr ")
        assert await system.cluster.ref("people", "1").ask(User.rename("Ada")) == "Dr Ada"
    assert wire_name(User.rename) == "people.rename"


COMMON_NAMES = [
    "broadcast",
    "cancel_job",
    "insert",
    "members",
    "members_changed",
    "refresh_followers",
    "send_event",
]


@pytest.mark.parametrize("name", COMMON_NAMES)
def test_a_later_base_keeps_a_method_with_a_common_name(name):
    mixin = type("Mixin", (), {name: lambda self, text: f"own {text}"})

    class Club(StoredActor[Ledger], mixin):
        pass

    assert getattr(Club("chess"), name)("text") == "own text"


@pytest.mark.parametrize("name", COMMON_NAMES)
async def test_a_later_base_keeps_a_handler_with_a_common_name(name):
    def double(self, number: int) -> int:
        return 2 * number

    mixin = type("Mixin", (), {name: handler(double)})

    class Club(StoredActor[Ledger], mixin):
        pass

    async with ActorSystem("site", **PATIENT) as system:
        system.cluster.host(Club, store=":memory:")
        assert await system.cluster.ref(Club, "chess").ask(getattr(Club, name)(4)) == 8
    assert wire_name(getattr(Club, name)).endswith(f".Mixin.{name}")


@dataclass
class WithoutDefault:
    total: int


def define(base=Account, members=(), **options):
    return type(Account)("Broken", (base,), dict(members), **options)


class Untyped(StoredActor):
    pass


class Strict(StoredActor[WithoutDefault]):
    pass


def host(cls, store=":memory:"):
    return lambda system: system.cluster.host(cls, store=store)


UPGRADE = {"upgrade": classmethod(lambda cls, state, version: state)}


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        (lambda system: system.cluster.host(Account), "needs store="),
        (host(Account, "mysql://127.0.0.1:1/bank"), "starts with 'mysql://'"),
        (lambda system: system.spawn(Account, "ada"), "has to be hosted"),
        (host(Untyped), r"derive it from StoredActor\[State\]"),
        (host(Strict), "stored actor Strict: the field 'total' of WithoutDefault needs a default"),
        (host(define(version=2)), "no classmethod `upgrade`"),
        (host(define(members=UPGRADE)), "never called while its version is 1"),
        (host(define(name="a/b")), "a name must have"),
        (
            lambda system: system.cluster.host(Account, name="Savings", store=":memory:"),
            r"class Other\(Account, name='Savings'\)",
        ),
        (lambda _: define(name=7), "a string"),
        (lambda _: define(version=0), "at least 1"),
        (lambda _: define(save_every="often"), "save_every"),
        (lambda _: define(members={"save": handler(lambda self: None)}), "uses this name"),
        (lambda _: Account("ada").remind("bonus", Account.add(1)), "needs a time"),
    ],
)
async def test_a_mistake_raises_where_it_is_made(mistake, text):
    async with ActorSystem("bank", **PATIENT) as system:
        with pytest.raises(ConfigError, match=text):
            mistake(system)
        system.cluster.host(Account, store=":memory:")
        assert await system.cluster.ref(Account, "ada").ask(Account.add(1)) == 1


def test_a_reminder_needs_an_ordinary_handler():
    class Reader(Account):
        @handler(concurrent=2)
        async def read(self) -> None: ...

        @handler
        def follow(self):
            yield

    for message in (Reader.read(), Reader.follow()):
        with pytest.raises(ConfigError, match="no transaction"):
            Reader("ada").remind("later", message, after=1)


async def test_the_first_caller_learns_of_an_unusable_store(tmp_path):
    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(Account, store=tmp_path / "missing" / "bank.db")
        with pytest.raises(ConfigError, match="missing"):
            await system.cluster.ref(Account, "ada").ask(Account.add(1))


@pytest.mark.system
async def test_nothing_shows_the_password_of_a_store(caplog):
    (port,) = free_ports(1)
    caplog.set_level(logging.DEBUG)
    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(Account, store=f"postgresql://bank:hunter2@127.0.0.1:{port}/bank")
        await until(lambda: "is unavailable" in caplog.text)
        with pytest.raises(TimeoutError) as raised:
            await system.cluster.ref(Account, "ada").ask(Account.add(1), timeout=0.05)
        (hosted,) = system._keyed.list_hosts()
        texts = [str(raised.value), repr(hosted.hosting), system._keyed.explain_unready()]
    assert "store" in texts[0]
    assert "hunter2" not in " ".join([*texts, caplog.text])


async def test_any_other_class_gets_store_in_its_constructor():
    class Door(Actor):
        def __init__(self, key, store):
            self.state = store

        @handler
        def save(self) -> str:
            return self.state

    async with ActorSystem("house", **PATIENT) as system:
        system.cluster.host(Door, store="a dict")
        assert await system.cluster.ref(Door, "front").ask(Door.save()) == "a dict"


@pytest.mark.system
@pytest.mark.parametrize(
    ("base", "unloaded"),
    [("Actor", "('holon_actors.durable', 'holon_actors.storage')"), ("StoredActor", "'sqlite3'")],
    ids=["a host of plain keys", "a caller of stored keys"],
)
def test_a_program_loads_no_storage_that_it_does_not_use(base, unloaded):
    program = f"""
import sys
from holon_actors import {base}, blocking

class Door({base}):
    def __init__(self, key): ...

with blocking.ActorSystem("house") as system:
    system.cluster.ref(Door, "front")
    if {base == "Actor"}:
        system.cluster.host(Door)
print([name for name in sys.modules if name.startswith({unloaded})])
"""
    output = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert output.stdout == "[]\n", output.stderr


async def test_a_reminder_starts_a_trace_that_links_to_its_cause():
    def find_span(name):
        return next((span for span in recorder.spans if span.name == name), None)

    async with ActorSystem("bank", **PATIENT) as system:
        system.cluster.host(Account, store=":memory:")
        with TraceRecorder(system) as recorder:
            await system.cluster.ref(Account, "ada").ask(Account.plan("bonus", 1, after=0))
            await until(lambda: find_span("Account Account.add"))
    cause = find_span("Account Account.plan")
    assert list(find_span("Account Account.add").links) == [(cause.trace_id, cause.span_id)]
