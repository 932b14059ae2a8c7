"""The names of the metrics are consistent, and the Grafana dashboard uses only real ones."""

from __future__ import annotations

import json
import re

from tests.examples.metrics_table import ALL_METRICS
from tests.examples.pages import DOCS

DASHBOARD = DOCS / "deploy" / "grafana.json"
METRIC = re.compile(r"\bholon_\w+")


def test_metric_names_are_unique() -> None:
    names = [metric.name for metric in ALL_METRICS]
    assert len(names) == len(set(names))
    for metric in ALL_METRICS:
        assert metric.name.endswith("_total") == (metric.kind == "counter"), metric.name


def test_the_dashboard_shows_metrics_and_labels_that_exist() -> None:
    samples = {}
    for metric in ALL_METRICS:
        ends = ("_bucket", "_sum", "_count") if metric.kind == "histogram" else ("",)
        samples |= {metric.name + end: metric for end in ends}
    panels = [panel for panel in json.loads(DASHBOARD.read_text())["panels"] if "targets" in panel]
    assert len(panels) > 10
    for panel in panels:
        for target in panel["targets"]:
            names = set(METRIC.findall(target["expr"]))
            assert names, panel["title"]
            assert names <= samples.keys(), f"{panel['title']}: {names}"
            known = {"instance", "le"}.union(*(samples[name].labels for name in names))
            grouped = re.findall(r"by \(([^)]*)\)", target["expr"])
            labels = {label.strip() for group in grouped for label in group.split(",")}
            assert labels <= known, f"{panel['title']}: {labels - known}"
            assert set(re.findall(r"{{(\w+)}}", target["legendFormat"])) <= labels


def test_the_dashboard_panels_do_not_overlap() -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    taken = set()
    for place in (panel["gridPos"] for panel in panels):
        cells = {
            (x, y)
            for x in range(place["x"], place["x"] + place["w"])
            for y in range(place["y"], place["y"] + place["h"])
        }
        assert place["x"] + place["w"] <= 24
        assert not cells & taken
        taken |= cells
