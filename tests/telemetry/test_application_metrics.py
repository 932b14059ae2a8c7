"""A program's own Prometheus metrics are at `/metrics`, with one process or several."""

import asyncio
import threading
from contextlib import contextmanager

import pytest
from prometheus_client import REGISTRY, CollectorRegistry, Counter, Gauge, Histogram, Info, Summary
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.parser import text_string_to_metric_families

from holon_actors import ActorSystem
from holon_actors.cli.servers import process_metrics
from holon_actors.serving.metrics import metrics_text
from holon_actors.telemetry import application_metrics
from holon_actors.telemetry.application_metrics import texts_of
from holon_actors.telemetry.metric_values import Readings
from holon_actors.testing import Simulation
from holon_actors.viz import metrics_registry
from tests.deploy.probing import running
from tests.support import web

SHOP = """
import os
from prometheus_client import Counter
from holon_actors import flow

SOLD = Counter("shop_sold", "Things sold.")
SOLD.inc(5)

@flow
def pid() -> int:
    return os.getpid()
"""


def values(text):
    samples = [s for family in text_string_to_metric_families(text) for s in family.samples]
    found = {(each.name, *sorted(each.labels.values())): each.value for each in samples}
    assert len(found) == len(samples), "a series occurs twice"
    return found


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(application_metrics, "_WAIT_S", 60)


@contextmanager
def registered(collector):
    REGISTRY.register(collector)
    try:
        yield collector
    finally:
        REGISTRY.unregister(collector)


class Collector:
    def __init__(self, work):
        self.work = work

    def describe(self):
        return []

    def collect(self):
        yield GaugeMetricFamily("shop_stock", "In stock.", self.work())


async def test_a_metric_of_both_registries_is_shown_once():
    async with ActorSystem() as system:
        sold = Counter("shop_sold", "Things sold.", registry=metrics_registry(system))
        sold.inc(2)
        with registered(sold), registered(Gauge("holon_actors", "A clash.", registry=None)):
            text = metrics_text({}, [system])
    assert values(text)["shop_sold_total",] == 2
    assert "A clash" not in text


def test_a_collector_that_fails_is_logged_once_and_hides_no_metric_of_holon(caplog):
    with registered(Collector(lambda: 1 / 0)):
        texts = [metrics_text({}) for _ in range(2)]
    assert all("holon_flow_calls_total" in each and "python_info" in each for each in texts)
    assert caplog.text.count("has failed") == 1


def test_a_collector_that_blocks_does_not_block_a_scrape(monkeypatch):
    may_finish = threading.Event()
    monkeypatch.setattr(application_metrics, "_WAIT_S", 0)
    with registered(Collector(may_finish.wait)):
        assert "holon_flow_calls_total" in metrics_text({})
        may_finish.set()
        application_metrics._DEFAULT_REGISTRY._thread.join()
        assert values(metrics_text({}))["shop_stock",] == 1
        application_metrics._DEFAULT_REGISTRY._thread.join()


def readings_of_process(monkeypatch, pid):
    registry, readings = CollectorRegistry(), Readings()
    Counter("sold", 'A "help"\ntext.', ["item"], registry=registry).labels('a"\n\\').inc(pid)
    Histogram("paid", "", buckets=[1], registry=registry).observe(pid)
    Summary("took", "", registry=registry).observe(0.25)
    Gauge("open", "", registry=registry).set(10 * pid)
    Info("build", "", registry=registry).info({"commit": "abc"})
    readings.add_texts(texts_of(registry.collect()))
    monkeypatch.setattr(process_metrics.os, "getpid", lambda: pid)
    packed = process_metrics.packed(readings)
    monkeypatch.undo()
    return packed


def test_counts_of_processes_add_up_and_outlast_them_but_gauges_do_not(monkeypatch):
    totals = process_metrics.ProcessMetrics()
    for pid in (1, 2, 3):
        totals.note(pid, readings_of_process(monkeypatch, pid))
    totals.end(3)
    found = {key: value for key, value in values(totals.text(2)).items() if "holon" not in key[0]}
    assert found == {
        ("sold_total", 'a"\n\\'): 6,
        ("paid_bucket", "1.0"): 1,
        ("paid_bucket", "+Inf"): 3,
        ("paid_count",): 3,
        ("paid_sum",): 6,
        ("took_count",): 3,
        ("took_sum",): 0.75,
        ("open", "1"): 10,
        ("open", "2"): 20,
        ("build_info", "1", "abc"): 1,
        ("build_info", "2", "abc"): 1,
    }


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize(
    ("command", "total"),
    [
        (["serve", "--http=0"], 5),
        (["serve", "--http=0", "--processes=2"], 10),
        (["worker", "--store=:memory:"], 5),
        (["node", "--port=0"], 5),
    ],
)
async def test_a_command_shows_the_default_registry(tmp_path, command, total):
    (file := tmp_path / "shop.py").write_text(SHOP)
    options = [each.replace(":memory:", str(tmp_path / "store.db")) for each in command[1:]]
    with running(command[0], str(file), *options) as server:
        url = f"{server.said['health']}/metrics"
        while values((await asyncio.to_thread(web.get, url))[1]).get(("shop_sold_total",)) != total:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        server.process.terminate()
        await asyncio.to_thread(server.process.wait)


def test_a_simulation_leaves_out_the_metrics_of_the_real_process():
    async def scenario(sim):
        return metrics_text({})

    with registered(Collector(lambda: 3)):
        assert "shop_stock" in metrics_text({})
        assert "shop_stock" not in Simulation(seed=1).run(scenario)
