"""The trace of a request continues through a client, which needs no recorder for that."""

import asyncio

import pytest
from opentelemetry.sdk.trace import TracerProvider

from holon_actors import ClusterClient, blocking
from holon_actors.trace_context import TraceContext, current_trace
from holon_actors.viz import TraceRecorder
from tests.actors.client.log import Log
from tests.actors.kit import PATIENT

pytestmark = pytest.mark.system

VERBS = ("tell", "ask", "send", "stream")
tracer = TracerProvider().get_tracer("shop")


def make_message(verb):
    return Log.count_to(1) if verb == "stream" else Log.add(verb)


def read_ids(span):
    context = span.get_span_context()
    return f"{context.trace_id:032x}", f"{context.span_id:016x}"


def check_spans(recorder, requests):
    """Check that each call is a child of its request, and that the call after them is of none."""
    *calls, untraced = (span for span in recorder.spans if span.name.startswith("Log "))
    assert [(span.trace_id, span.parent_id) for span in calls] == requests
    assert untraced.parent_id == ""


@pytest.mark.parametrize("first_verb", VERBS)
async def test_each_async_call_is_a_child_of_its_request(host, seed, first_verb):
    requests = []
    with TraceRecorder(host._system) as recorder:
        keys = ClusterClient(seed, **PATIENT)
        log = keys.ref(Log, "ada")
        for verb in (first_verb, *VERBS):  # The first call starts the client, and has to wait.
            with tracer.start_as_current_span("request") as request:
                requests.append(read_ids(request))
                call = getattr(log, verb)(make_message(verb))
                if verb == "stream":
                    assert [item async for item in call] == [0]
                elif verb != "tell":
                    await call
        await log.ask(Log.read())
        await keys.close()
        await asyncio.to_thread(host.snapshot)  # The last turn of the host has ended by then.
    check_spans(recorder, requests)


@pytest.mark.parametrize("first_verb", VERBS)
def test_each_blocking_call_is_a_child_of_its_request(host, seed, first_verb):
    requests = []
    with TraceRecorder(host._system) as recorder, blocking.ClusterClient(seed, **PATIENT) as keys:
        log = keys.ref(Log, "ada")
        for verb in (first_verb, *VERBS):
            with tracer.start_as_current_span("request") as request:
                requests.append(read_ids(request))
                outcome = getattr(log, verb)(make_message(verb))
                if verb == "stream":
                    assert list(outcome) == [0]
        log.ask(Log.read())
        host.snapshot()  # The last turn of the host has ended by then.
    check_spans(recorder, requests)


def test_a_trace_of_holons_own_continues_too(host, seed):
    trace = TraceContext.parse(f"00-{'a' * 32}-{'b' * 16}-01", "", "")
    with TraceRecorder(host._system) as recorder, blocking.ClusterClient(seed, **PATIENT) as keys:
        token = current_trace.set(trace)
        keys.ref(Log, "ada").ask(Log.add(1))
        current_trace.reset(token)
        keys.ref(Log, "ada").ask(Log.read())
        host.snapshot()
    check_spans(recorder, [("a" * 32, "b" * 16)])
