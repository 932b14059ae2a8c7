"""`delete` erases the replies of ids and the dead letters, of stored actors and of entities."""

import asyncio
from dataclasses import dataclass
from unittest import mock

import pytest

from holon_actors import AskTimeout, DurableEngine, Entity, Rejected, StoredActor, flow, handler
from holon_actors.durable import KeyReused
from holon_actors.persistence.rows import Name, entity_layouts
from holon_actors.storage.store import Write
from holon_actors.stored.queries.dead_letters import delete_dead_letters, replay_dead_letters
from holon_actors.stored.writes.erasure import Erasure
from tests.stored.kit import find_outcome, simulated

pytestmark = pytest.mark.slow

ADDRESS = "ada@example.com"


@dataclass
class Profile:
    email: str = ""


@flow
async def greet(email: str) -> None:
    pass


def define_customer(base, **options):
    class Customer(base[Profile], name=f"Erased{base.__name__}{len(options)}", **options):
        @handler
        def register(self, email: str) -> str:
            self.state.email = email
            return email

        @handler
        def bounce(self, email: str) -> None:
            self.send(type(self).ref(self.key), type(self).refuse(email))

        @handler
        def refuse(self, email: str) -> None:
            raise Rejected(email)

        @handler
        def greet_under(self, job_id: str, email: str) -> None:
            self.submit(greet, email, id=job_id)

        @handler
        def erase(self, fails: bool = False) -> str:
            self.delete()
            if fails:
                raise PermissionError
            return "erased"

    return Customer


CLASSES = [
    define_customer(StoredActor),
    define_customer(StoredActor, save_every=60),
    define_customer(Entity),
]
ALL_KINDS = pytest.mark.parametrize("cls", CLASSES, ids=["stored", "save_every", "entity"])


async def start(bank, cls):
    """Return an engine, and the function that gives the reference to a key."""
    is_entity = issubclass(cls, Entity)
    entities = [cls] if is_entity else []
    engine = DurableEngine(bank.sim.store(), [greet], entities=entities, system=bank.caller)
    await engine.__aenter__()
    if is_entity:
        return engine, lambda key: engine.ref(cls, key)
    await bank.host_all(cls)
    return engine, lambda key: bank.ref(cls, key)


def count_rows_with(bank, text):
    return sum(text in repr(row) for row in bank.copy_rows().values())


@ALL_KINDS
@simulated
async def test_no_row_has_the_data_of_a_key_once_its_deletion_is_confirmed(bank, cls):
    engine, ref = await start(bank, cls)
    await engine.execute(greet, "somebody", id="taken")
    for key, email in [("ada", ADDRESS), ("adam", "adam@example.org")]:
        for number in range(30):
            await ref(key).ask(cls.register(email), id=str(number))
        await ref(key).ask(cls.bounce(email))
        await ref(key).ask(cls.greet_under("taken", email))
    await asyncio.sleep(5)
    rows_of_other = count_rows_with(bank, "adam@example.org")

    assert await ref("ada").ask(cls.erase(), id="erase") == "erased"

    assert count_rows_with(bank, ADDRESS) == 0
    assert count_rows_with(bank, "adam@example.org") == rows_of_other
    assert sorted(letter.key for letter in await bank.list_dead_letters()) == [
        *["ada"] * 2,
        *["adam"] * 2,
    ]
    assert await ref("ada").ask(cls.erase(), id="erase") == "erased"
    with pytest.raises(KeyReused, match="has taken effect"):
        await ref("ada").ask(cls.register(ADDRESS), id="7")
    await engine.shutdown()


@ALL_KINDS
@simulated
async def test_an_erasure_spares_only_the_asks_behind_it_in_the_same_write(bank, cls):
    engine, ref = await start(bank, cls)
    await ref("ada").ask(cls.register("first"), id="first")
    messages = {"early": cls.register(ADDRESS), "erase": cls.erase(), "late": cls.register("new")}
    asks = []
    with bank.holding_commits():
        for ask_id, message in {"busy": cls.register("busy"), **messages}.items():
            asks.append(asyncio.ensure_future(ref("ada").ask(message, id=ask_id)))
            await asyncio.sleep(0.1)
    assert await asyncio.gather(*asks) == ["busy", ADDRESS, "erased", "new"]
    assert count_rows_with(bank, ADDRESS) == 0
    assert await ref("ada").ask(messages["late"], id="late") == "new"
    await engine.shutdown()


@ALL_KINDS
@simulated
async def test_a_handler_that_fails_after_delete_erases_nothing(bank, cls):
    engine, ref = await start(bank, cls)
    await ref("ada").ask(cls.register(ADDRESS), id="1")
    await find_outcome(ref("ada").ask(cls.erase(fails=True), id="2"))
    await ref("ada").ask(cls.register("other"), id="3")
    assert await ref("ada").ask(cls.register(ADDRESS), id="1") == ADDRESS
    await engine.shutdown()


@simulated
async def test_later_dead_letters_are_erased_too_and_none_is_delivered_again(bank):
    cls = CLASSES[0]
    engine, ref = await start(bank, cls)
    for _ in range(3):
        await ref("ada").ask(cls.bounce(ADDRESS))
        await asyncio.sleep(2)
        await ref("ada").ask(cls.erase())
        assert count_rows_with(bank, ADDRESS) == 0
    first, *others = [letter.id for letter in await bank.list_dead_letters()]
    await delete_dead_letters(bank.connect(), [first])
    assert all(letter.is_erased for letter in await bank.list_dead_letters())
    assert await replay_dead_letters(bank.connect(), others) == []
    assert bank.count_rows(b"I") == bank.count_rows(b"D") == 0
    await ref("ada").ask(cls.bounce(ADDRESS))
    await asyncio.sleep(2)
    await ref("ada").ask(cls.erase())
    assert count_rows_with(bank, ADDRESS) == 0
    await engine.shutdown()


@simulated
async def test_deleting_an_unknown_key_writes_no_row(bank):
    cls = CLASSES[0]
    await bank.host_all(cls)
    await bank.ref(cls).ask(cls.erase())
    assert bank.count_rows(b"H") == 0


@simulated
async def test_the_next_host_finishes_an_erasure_without_any_message(bank):
    cls = CLASSES[0]
    await bank.host_all(cls)
    ada = bank.ref(cls)
    await ada.ask(cls.register(ADDRESS), id="1")
    await ada.ask(cls.bounce(ADDRESS))
    await asyncio.sleep(2)
    with mock.patch.object(Erasure, "erase", return_value=asyncio.Future()):
        erasing = asyncio.ensure_future(ada.ask(cls.erase(), timeout=1, id="erase"))
        assert isinstance(await find_outcome(erasing), AskTimeout)
        assert count_rows_with(bank, ADDRESS) == 2
    await bank.crash_and_restart()
    await asyncio.sleep(5)
    assert count_rows_with(bank, ADDRESS) == 0
    assert await ada.ask(cls.erase(), id="erase") == "erased"


@simulated
async def test_a_delete_whose_write_follows_a_command_still_erases(bank):
    cls = CLASSES[0]
    await bank.host_all(cls)
    ada = bank.ref(cls)
    await ada.ask(cls.register(ADDRESS), id="1")
    head_key = Name(cls._holon_stored_name, "ada").head
    (head,) = await bank.connect().get([head_key])
    version = entity_layouts.make_command_version(head.stamp, 7)
    assert await bank.connect().write(Write(head_key, head.stamp, version, head.value))
    assert await ada.ask(cls.erase(), id="erase") == "erased"
    assert count_rows_with(bank, ADDRESS) == 0
    assert await ada.ask(cls.erase(), id="erase") == "erased"
