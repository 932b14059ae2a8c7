"""Metrics as values and as text."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

CALLS = Metric("calls_total", "counter", "Calls.", ("flow",))
AGE = Metric("age_seconds", "gauge", "The oldest.", largest=True)
TIMES = Metric("took_seconds", "histogram", "Times.", ("flow",))


def test_values_with_the_same_labels_add_up_and_of_ages_the_highest_counts() -> None:
    one, other = Readings(), Readings()
    for readings, calls, age in ((one, 2, 1.5), (other, 3, 0.5)):
        readings.add(CALLS, calls, "add")
        readings.add(AGE, age)
        readings.add(TIMES, Distribution((0.1, 1.0), (calls, 0, 1), 4.0), "add")
    one.take(other)
    assert one.value(CALLS, "add") == 5
    assert one.value(AGE) == 1.5
    assert one.value(TIMES, "add") == Distribution((0.1, 1.0), [5, 0, 2], 8.0)


def test_the_text_is_read_by_prometheus_whatever_labels_have_in_them() -> None:
    hostile = 'a"b\\c\nd{e="f"}'
    readings = Readings()
    readings.add(CALLS, 7, hostile)
    readings.add(TIMES, Distribution((0.1, 1.0), (1, 2, 3), 9.5), hostile)
    readings.declare(AGE)
    families = {family.name: family for family in text_string_to_metric_families(readings.text())}
    (calls,) = families["calls"].samples
    assert (calls.labels, calls.value) == ({"flow": hostile}, 7)
    found = {(s.name, s.labels.get("le")): s.value for s in families["took_seconds"].samples}
    assert found == {
        ("took_seconds_bucket", "0.1"): 1,
        ("took_seconds_bucket", "1"): 3,
        ("took_seconds_bucket", "+Inf"): 6,
        ("took_seconds_sum", None): 9.5,
        ("took_seconds_count", None): 6,
    }
    assert families["age_seconds"].samples == []
