"""The references to stored actors that blocking engines, systems and clients return."""

import copy
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field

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
