"""The references to stored actors that blocking engines, systems and clients return."""

import copy
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field

import psycopg
import pytest

from holon_actors import ConfigError, StoredActor, StoredRef, blocking, flow, handler
from holon_actors.durable import KeyReused
from holon_actors.testing import TestEngine

pytestmark = pytest.mark.system


@dataclass
class Lines:
    lines: list[str] = field(default_factory=list)
    partner: StoredRef | None = None


class Notebook(StoredActor[Lines]):
    @handler
    def write(self, line: str) -> int:
        self.state.lines.append(line)
        self.emit(line)
        return len(self.state.lines)

    @handler
    def read(self) -> list[str]:
        return self.state.lines

    @handler
    def recite(self) -> Iterator[str]:
        yield from self.state.lines

    @handler
    def share(self, partner: StoredRef) -> None:
        self.state.partner = partner
        self.send(partner, Notebook.write(f"from {self.key}"))


@pytest.fixture
def store(tmp_path):
    return tmp_path / "notes.db"


@pytest.fixture(params=["host", "client", "test"])
def engine(request, store):
    if request.param == "test":
        with TestEngine(entities=[Notebook]) as test_engine:
            yield test_engine
        return
    with blocking.DurableEngine(store, entities=[Notebook]) as host:
        if request.param == "host":
            yield host
        else:
            with blocking.DurableEngine(store) as client:
                yield client


def test_an_engine_returns_a_stored_ref_whose_ids_count_once(engine):
    ada = engine.ref(Notebook, "ada")
    assert isinstance(ada, blocking.StoredRef)
    assert (ada.key, ada, copy.deepcopy(ada)) == ("ada", Notebook.ref("ada"), ada)
    assert [ada.ask(Notebook.write("a"), 30, id="first") for _ in range(2)] == [1, 1]
    for _ in range(2):
        ada.send(Notebook.write("b"), id="second")
    with pytest.raises(KeyReused):
        ada.send(Notebook.write("c"), id="second")
    ada.flush()
    assert ada.ask_future(Notebook.read(), 30).result() == ["a", "b"]


def test_an_ask_comes_after_the_tells_and_the_sends_of_its_thread(engine):
    ada = engine.ref(Notebook, "ada")
    lines = [str(number) for number in range(100)]
    for line in lines[:-1]:
        ada.send(Notebook.write(line))
    assert ada.ask(Notebook.read(), 30) == lines[:-1]
    ada.tell(Notebook.write(lines[-1]))
    assert ada.ask(Notebook.read(), 30) == lines


def test_an_engine_reads_streams_and_histories(engine):
    ada = engine.ref(Notebook, "ada")
    for line in "ab":
        ada.ask(Notebook.write(line), 30)
    assert list(ada.stream(Notebook.recite(), 30)) == ["a", "b"]
    assert list(ada.history(last=1)) == [(2, "b")]
    with closing(ada.history(after=2, follow=True, timeout=30)) as follower:
        ada.tell(Notebook.write("c"))
        assert next(follower) == (3, "c")
    with closing(ada.server_sent_events(2)) as parts:
        assert any(b'"c"' in part for part in parts)


def test_a_blocking_reference_can_be_a_part_of_a_message(engine):
    bob = engine.ref(Notebook, "bob")
    engine.ref(Notebook, "ada").ask(Notebook.share(bob), 30)
    if hasattr(engine, "run_until_idle"):
        engine.run_until_idle()
    with closing(bob.history(follow=True, timeout=30)) as follower:
        assert next(follower) == (1, "from ada")


def test_a_reference_outlives_its_engine_as_that_of_a_client(store):
    with blocking.DurableEngine(store, entities=[Notebook]) as engine:
        ada = engine.ref(Notebook, "ada")
        ada.ask(Notebook.write("a"), 30)
    ada.send(Notebook.write("b"))
    assert list(ada.history()) == [(1, "a")]
    with engine:
        assert ada.ask(Notebook.read(), 30) == ["a", "b"]


@pytest.mark.parametrize("caller", ["system", "client"])
def test_the_send_of_a_system_or_a_client_is_stored_and_needs_an_id(store, caller):
    with blocking.ActorSystem("host") as system, blocking.ClusterClient(store=store) as client:
        system.cluster.host(Notebook, store=store)
        assert system.cluster.ref(Notebook, "ada").ask(Notebook.read(), 30) == []
        ada = (client if caller == "client" else system.cluster).ref(Notebook, "ada")
        lines = [str(number) for number in range(100)]
        for line in [*lines, "0"]:
            ada.send(Notebook.write(line), id=line)
        assert ada.ask(Notebook.read(), 30) == lines
        with pytest.raises(ConfigError, match="needs an id"):
            ada.send(Notebook.write("x"))
        with pytest.raises(ConfigError, match=r"DurableEngine\.ref"):
            ada.send(Notebook.write("x"), id="x", connection=object())


def test_a_step_may_block_and_a_durable_function_may_not(store):
    @flow
    def write(line: str) -> int:
        return ada.ask(Notebook.write(line), 30)

    @flow
    async def tell_on_the_loop(line: str) -> None:
        ada.tell(Notebook.write(line))

    @flow(durable=True)
    async def careless(line: str) -> None:
        ada.send(Notebook.write(line))

    flows = [write, tell_on_the_loop, careless]
    with blocking.DurableEngine(store, flows, entities=[Notebook]) as engine:
        ada = engine.ref(Notebook, "ada")
        engine.execute(tell_on_the_loop, "a")
        assert engine.execute(write, "b") == 2
        with pytest.raises(ConfigError, match="would not be a step"):
            engine.execute(careless, "c")


@pytest.mark.services("postgres")
def test_a_host_without_an_engine_applies_the_sends_of_committed_transactions(postgres_url):
    with (
        blocking.ActorSystem("host") as system,
        blocking.DurableEngine(postgres_url) as client,
        psycopg.connect(postgres_url) as database,
    ):
        ada = client.ref(Notebook, "ada")
        ada.send(Notebook.write("before the host"), connection=database)
        database.commit()
        system.cluster.host(Notebook, store=postgres_url)
        with closing(ada.history(follow=True, timeout=30)) as follower:
            assert next(follower) == (1, "before the host")
            for line, end in (("lost", database.rollback), ("kept", database.commit)):
                for _ in range(2):
                    ada.send(Notebook.write(line), id="once", connection=database)
                end()
            assert next(follower) == (2, "kept")
        assert ada.ask(Notebook.read(), 30) == ["before the host", "kept"]


FORKS = """
import multiprocessing, sys
from holon_actors import blocking
from tests.test_blocking_stored import Notebook

def write(number):
    ada.send(Notebook.write(f"sent {number}"))
    return f"sent {number}" in ada.ask(Notebook.read(), 60)

store, role = sys.argv[1:]
with blocking.DurableEngine(store, entities=[Notebook]) as host:
    ada = (host if role == "host" else blocking.DurableEngine(store)).ref(Notebook, "ada")
    assert write("before")
    context = multiprocessing.get_context("fork")
    with context.Pool(2) as pool:
        assert all(pool.map(write, range(10)))
    assert write("after")
    assert len(list(ada.history())) == 12
"""


@pytest.mark.parametrize("role", ["host", "client"])
def test_a_forked_process_calls_keys_with_the_reference_of_its_parent(store_url, role):
    command = [sys.executable, "-c", FORKS, store_url, role]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stderr
