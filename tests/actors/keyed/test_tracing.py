"""A message keeps its own trace on the way to a key, also if it has to wait."""

import asyncio
from contextlib import contextmanager

import pytest

from holon_actors import Actor, handler
from holon_actors.viz import TraceRecorder
from tests.actors.keyed.watched_cluster import KEYS, Room, in_traceable_cluster

pytestmark = pytest.mark.slow

VERBS = ("tell", "ask", "send")
CALLERS = pytest.mark.parametrize("caller", ["gateway", "west"], ids=["remote", "local"])


class Client(Actor):
    @handler
    async def call(self, verb: str, key: str) -> None:
        room = self.system.cluster.ref(Room, key)
        if verb == "tell":
            room.tell(Room.say("hello"))
        elif verb == "ask":
            await room.ask(Room.say("hello"), 120)
        else:
            await room.send(Room.say("hello"))


@contextmanager
def recording(cluster):
    with TraceRecorder(*cluster.systems.values()) as recorder:
        yield recorder


def call_all(cluster, caller):
    """Send three messages to each key, each in a trace of its own."""
    for key in KEYS:
        for verb in VERBS:
            cluster.systems[caller].spawn(Client).tell(Client.call(verb, key))


async def call_without_trace(cluster, caller):
    await asyncio.sleep(0.1)  # These messages then wait behind those of `call_all`.
    for key in KEYS:
        cluster.ref(key, caller).tell(Room.locate())


def check_traces(spans):
    """Check that each call has caused one `say` in its trace, and that no `locate` is in one."""
    calls = {span.span_id: span for span in spans if span.name.startswith("Client ")}
    parents = {span.span_id: span.parent_id for span in spans}
    says = [span for span in spans if span.name == "Room Room.say"]
    locates = [span for span in spans if span.name == "Room Room.locate"]

    def find_root(span_id):
        return find_root(parents[span_id]) if parents[span_id] else span_id

    assert len(calls) == len(KEYS) * len(VERBS)
    assert sorted(find_root(span.span_id) for span in says) == sorted(calls)
    assert all(span.trace_id == calls[find_root(span.span_id)].trace_id for span in says)
    assert len({span.trace_id for span in locates}) == len(KEYS)
    assert not {span.trace_id for span in locates} & {span.trace_id for span in says}


@CALLERS
@pytest.mark.parametrize("is_active", [False, True], ids=["new actors", "active actors"])
@in_traceable_cluster
async def test_a_trace_passes_through_a_key(cluster, caller, is_active):
    await cluster.host("west")
    if is_active:
        await cluster.locate_all()
    with recording(cluster) as recorder:
        call_all(cluster, caller)
        await call_without_trace(cluster, caller)
        await asyncio.sleep(1)
    check_traces(recorder.spans)


@CALLERS
@in_traceable_cluster
async def test_a_message_that_has_waited_for_a_host_keeps_its_trace(cluster, caller):
    with recording(cluster) as recorder:
        call_all(cluster, caller)
        await call_without_trace(cluster, caller)
        await asyncio.sleep(3)
        await cluster.host("west")
    check_traces(recorder.spans)


@CALLERS
@in_traceable_cluster
async def test_a_message_that_was_held_in_a_handoff_keeps_its_trace(cluster, caller):
    await cluster.host("east")
    for key in KEYS:
        cluster.ref(key).tell(Room.work(8))
    await cluster.host("west")
    with recording(cluster) as recorder:
        call_all(cluster, caller)
        await call_without_trace(cluster, caller)
        await asyncio.sleep(1)
        assert cluster.systems["west"]._keyed.names["Room"].host.holding
        await asyncio.sleep(8)
    check_traces(recorder.spans)


@in_traceable_cluster
async def test_beats_statuses_and_moves_start_no_trace(cluster):
    with recording(cluster) as recorder:
        cluster.ref("a")
        await cluster.host("east")
        await cluster.host("west")
        await asyncio.sleep(5)
    assert recorder.spans == ()
