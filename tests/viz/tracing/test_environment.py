"""Recorders follow the standard `OTEL_*` variables."""

from __future__ import annotations

import os
import sys

import pytest

from holon_actors import ActorSystem
from holon_actors.trace_context import TraceContext
from holon_actors.viz import TraceRecorder
from holon_actors.viz.tracing import environment, otlp, recording
from holon_actors.viz.tracing.environment import Collector, Sampler
from tests.actors.kit import Echo
from tests.support.collector import collecting

URL = "http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def otel(monkeypatch):
    """Sets variables, which are given without their prefix."""
    for name in [name for name in os.environ if name.startswith("OTEL_")]:
        monkeypatch.delenv(name)

    def set_all(**values):
        for name, value in values.items():
            monkeypatch.setenv("OTEL_" + name.replace("OTLP_", "EXPORTER_OTLP_"), value)

    return set_all


async def recorded(**options):
    async with ActorSystem("shop") as system, TraceRecorder(system, **options) as recorder:
        await system.spawn(Echo).ask(1)
    return recorder.spans


@pytest.mark.parametrize(
    ("given", "expected", "warning"),
    [
        ({"OTLP_ENDPOINT": ""}, None, None),
        ({"OTLP_ENDPOINT": URL + "/a/"}, Collector(URL + "/a/v1/traces"), None),
        ({"OTLP_TRACES_ENDPOINT": URL + "/own"}, Collector(URL + "/own"), None),
        ({"OTLP_PROTOCOL": "grpc"}, Collector(URL, is_grpc=True), None),
        ({"OTLP_PROTOCOL": "http/json"}, Collector(URL + "/v1/traces"), "sent as http/protobuf"),
        ({"SDK_DISABLED": "TRUE"}, None, None),
        ({"SDK_DISABLED": "1"}, Collector(URL + "/v1/traces"), "expected true or false"),
        ({"TRACES_EXPORTER": "none"}, None, None),
        ({"TRACES_EXPORTER": "zipkin"}, None, "no traces are sent"),
        ({"TRACES_EXPORTER": "console, otlp"}, Collector(URL + "/v1/traces"), "only to otlp"),
        ({"OTLP_ENDPOINT": "127.0.0.1:1"}, None, "OTEL_EXPORTER_OTLP_ENDPOINT is not a URL"),
        ({"OTLP_ENDPOINT": "http://127.0.0.1:port"}, None, "is not a URL"),
    ],
)
def test_the_environment_names_the_collector(otel, caplog, given, expected, warning):
    otel(**{"OTLP_ENDPOINT": URL, **given})
    assert environment.configured_collector() == expected
    assert [warning in message for message in caplog.messages] == [True] * bool(warning)


@pytest.mark.parametrize(
    ("name", "argument", "expected", "warnings"),
    [
        ("", "0.9", Sampler(0.5), 0),
        ("parentbased_always_on", "", Sampler(1), 0),
        ("Always_Off", "", Sampler(0, follows_callers=False), 0),
        ("traceidratio", "", Sampler(1, follows_callers=False), 0),
        ("parentbased_traceidratio", "0.25", Sampler(0.25), 0),
        ("parentbased_traceidratio", "25%", Sampler(0.5), 1),
        ("parentbased_traceidratio", "nan", Sampler(0.5), 1),
        ("jaeger_remote", "", Sampler(0.5), 1),
    ],
)
def test_the_environment_names_the_sampler(otel, caplog, name, argument, expected, warnings):
    otel(TRACES_SAMPLER=name, TRACES_SAMPLER_ARG=argument)
    assert (environment.sampler(0.5), len(caplog.messages)) == (expected, warnings)


@pytest.mark.parametrize(("given", "seconds"), [("2500", 2.5), ("5", 5), ("", 10), ("soon", 10)])
def test_a_timeout_is_in_milliseconds_unless_it_is_small(otel, given, seconds):
    otel(OTLP_TIMEOUT=given)
    assert environment.timeout_s() == seconds


async def test_a_sampler_that_is_not_parent_based_decides_by_the_id_of_the_trace(otel):
    otel(TRACES_SAMPLER="traceidratio", TRACES_SAMPLER_ARG="0.5")
    async with ActorSystem() as system, TraceRecorder(system):
        assert system._tracer.join(TraceContext("1" * 32, "2" * 16, sampled=False)).sampled
        assert not system._tracer.join(TraceContext("f" * 32, "2" * 16, sampled=True)).sampled


async def test_a_given_sample_wins(otel):
    otel(TRACES_SAMPLER="always_off")
    assert (len(await recorded()), len(await recorded(sample=1.0))) == (0, 1)


@pytest.mark.system
async def test_spans_go_where_the_environment_says_with_its_resource_and_headers(otel):
    with collecting("/own") as collector:
        otel(
            OTLP_TRACES_ENDPOINT=collector.url + "/own",
            OTLP_HEADERS="x-team=a%20b",
            SERVICE_NAME="checkout",
            RESOURCE_ATTRIBUTES="service.name=other,service.version=7",
        )
        await recorded()
    assert collector.resources["checkout"]["service.version"] == "7"
    assert [headers["x-team"] for headers in collector.requests] == ["a b"]


@pytest.mark.system
async def test_a_given_collector_and_service_win(otel):
    otel(OTLP_ENDPOINT=URL, OTLP_PROTOCOL="grpc", TRACES_EXPORTER="none", SERVICE_NAME="other")
    with collecting() as collector:
        await recorded(otlp=collector.url, service="given")
    assert list(collector.spans) == ["given"]


async def test_a_protocol_whose_exporter_is_missing_gives_one_warning(otel, caplog, monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.grpc.trace_exporter", None)
    otel(OTLP_ENDPOINT=URL, OTLP_PROTOCOL="grpc")
    assert len(await recorded()) == 1
    (warning,) = caplog.messages
    assert "opentelemetry-exporter-otlp-proto-grpc" in warning


@pytest.mark.system
async def test_a_recorder_that_exports_keeps_few_spans(monkeypatch):
    monkeypatch.setattr(recording, "KEPT_IF_EXPORTED", 0)
    with collecting() as collector:
        assert await recorded(otlp=collector.url) == ()
    assert len(collector.spans["shop"]) == 1


@pytest.mark.system
def test_links_and_keys_that_are_no_unicode_are_sent():
    links = (("3" * 32, "4" * 16),)
    span = recording.SpanRecord(
        "1" * 32, "2" * 16, "", "Cart", "message", "shop", 1, 2, "", {"key": "\udcff"}, links
    )
    with collecting() as collector:
        exporter = otlp.OtlpExporter(collector.url)
        exporter.export(span)
        exporter.close()
    (sent,) = collector.spans["shop"]
    assert sent.attributes[0].value.string_value == "\\udcff"
    assert sent.links[0].trace_id.hex() == "3" * 32
