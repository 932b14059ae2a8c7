"""A key has a row only once its code has changed its state, and a refused `delete` is undone."""

from dataclasses import dataclass, field
from uuid import UUID, uuid4

import pytest

from holon_actors import Rejected, RowRefused, StoredActor, handler, transact
from holon_actors.persistence.connection import connect
from holon_actors.stored.queries.dead_letters import list_dead_letters
from tests.stored.sql.wallets import hosting, run_sql, select, wait_for_columns

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]

TABLE = "holon_state_member"


@dataclass
class Profile:
    mail: str = ""
    visits: int = 0
    token: UUID = field(default_factory=uuid4)


class Member(StoredActor[Profile]):
    @handler
    def sign_up(self, mail: str) -> str:
        self.state.mail = mail
        return mail

    @handler
    def visit(self) -> None:
        self.state.visits += 1

    @handler
    def read_token(self) -> UUID:
        return self.state.token

    @handler
    def log_question(self) -> None:
        self.emit("asked")
        self.remind("later", Member.read_token(), after="1h")

    @handler
    def refuse(self, text: str) -> None:
        raise Rejected(text)

    @handler
    def leave(self) -> None:
        self.delete()


class ListedMember(Member, name="Member", columns=["mail"]):
    pass


READS = {
    "a reply": lambda ref: ref.ask(Member.read_token()),
    "an id": lambda ref: ref.ask(Member.read_token(), id="1"),
    "effects": lambda ref: ref.ask(Member.log_question()),
    "a transaction": lambda ref: transact((ref, Member.read_token()), id="1"),
    "a delete": lambda ref: transact((ref, Member.leave()), (ref, Member.read_token())),
}


def list_keys(store_url):
    return [key for (key,) in select(store_url, "key", TABLE)]


async def test_reading_unknown_keys_adds_no_row_even_under_a_unique_index(store_url):
    async with hosting(store_url, ListedMember) as host:
        await host.ref("ada").ask(Member.sign_up("ada@example.com"))
        run_sql(store_url, f"CREATE UNIQUE INDEX one_mail ON {TABLE} (mail)")
        for key, read in READS.items():
            await read(host.ref(key))
        tokens = [await host.ref(key).ask(Member.read_token()) for key in READS]
        assert list_keys(store_url) == ["ada"]
    async with hosting(store_url, ListedMember) as host:
        assert [await host.ref(key).ask(Member.read_token(), id="2") for key in READS] == tokens
        assert list_keys(store_url) == ["ada"]
        await host.ref("an id").ask(Member.visit())  # No column changes.
        assert list_keys(store_url) == ["ada", "an id"]


async def test_a_fill_skips_the_keys_that_were_only_read(store_url):
    async with hosting(store_url, Member) as host:
        await host.ref("ada").ask(Member.sign_up("ada@example.com"))
        for key, read in READS.items():
            await read(host.ref(key))
    async with hosting(store_url, ListedMember):
        await wait_for_columns(store_url, "mail", table=TABLE)
    assert list_keys(store_url) == ["ada"]


@pytest.mark.parametrize("is_transaction", [False, True])
async def test_a_refused_delete_keeps_the_replies_and_the_dead_letters(store_url, is_transaction):
    async with hosting(store_url, ListedMember) as host:
        ada = host.ref("ada")
        await ada.send(Member.refuse("kept"), id="refused")
        await ada.ask(Member.sign_up("ada@example.com"), id="1")
        if "://" in store_url:
            run_sql(store_url, f"CREATE TABLE bills (member text REFERENCES {TABLE})")
            run_sql(store_url, "INSERT INTO bills VALUES ('ada')")
        else:
            refusal = "BEGIN SELECT RAISE(ABORT, 'has bills'); END"
            run_sql(store_url, f"CREATE TRIGGER bills BEFORE DELETE ON {TABLE} {refusal}")
        asks = (ada, Member.leave()), (host.ref("bob"), Member.visit())
        with pytest.raises(RowRefused):
            await (transact(*asks) if is_transaction else ada.ask(Member.leave()))
        assert await ada.ask(Member.sign_up("ada@example.com"), id="1") == "ada@example.com"
        (letter,) = await list_dead_letters(connect(host.states.connection.store), None)
        assert not letter.is_erased
