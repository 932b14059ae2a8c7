"""The metrics of an engine."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.telemetry.metric_values import Metric, Readings

if TYPE_CHECKING:
    from holon_actors.runtime.stats import EngineStats


SLOTS = Metric("holon_engine_slots", "gauge", "Maximum number of concurrent flows.", ("engine",))
RUNNING = Metric("holon_engine_running", "gauge", "Flows that are running.", ("engine",))
QUEUED = Metric("holon_engine_queued", "gauge", "Executions waiting for a slot.", ("engine",))
ABANDONED = Metric(
    "holon_engine_abandoned",
    "gauge",
    "Slots held by flows that keep running after a timeout or a cancellation.",
    ("engine",),
)
SUBMITTED = Metric(
    "holon_engine_submitted_total", "counter", "Executions that were submitted.", ("engine",)
)
ENDED = Metric(
    "holon_engine_executions_total",
    "counter",
    "Finished executions, by outcome.",
    ("engine", "outcome"),
)
RETRIES = Metric(
    "holon_engine_retries_total", "counter", "Retries of failed executions.", ("engine",)
)
CRASHES = Metric(
    "holon_engine_crashes_total",
    "counter",
    "Executors and worker processes that were replaced.",
    ("engine", "part"),
)

METRICS = (SLOTS, RUNNING, QUEUED, ABANDONED, SUBMITTED, ENDED, RETRIES, CRASHES)


def read_engine(name: str, stats: EngineStats, readings: Readings) -> None:
    """Add the statistics of the engine called `name`."""
    readings.add(SLOTS, stats.max_concurrency, name)
    readings.add(RUNNING, stats.running, name)
    readings.add(QUEUED, stats.queued, name)
    readings.add(ABANDONED, stats.abandoned, name)
    readings.add(SUBMITTED, stats.submitted, name)
    readings.add(ENDED, stats.succeeded, name, "succeeded")
    readings.add(ENDED, stats.failed, name, "failed")
    readings.add(ENDED, stats.cancelled, name, "cancelled")
    readings.add(ENDED, stats.timed_out, name, "timed-out")
    readings.add(ENDED, stats.rejected, name, "rejected")
    readings.add(RETRIES, stats.retries, name)
    readings.add(CRASHES, stats.executor_crashes, name, "executor")
    readings.add(CRASHES, stats.worker_crashes, name, "worker")
