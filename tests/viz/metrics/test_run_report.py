"""Reports of runs."""

from __future__ import annotations

import json
from html.parser import HTMLParser
from pathlib import Path

import pytest

from holon_actors import ConfigError, Engine, ErrorRecovery, flow, flows
from holon_actors.viz import RunReport
from holon_actors.viz.metrics.run_report import percentile

HOSTILE = '<script>alert("x")&"'


class Elements(HTMLParser):
    """Collects what a browser would make elements of, and what they load."""

    def __init__(self) -> None:
        super().__init__()
        self.tags: set[str] = set()
        self.loaded: list[str] = []
        self.text = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.add(tag)
        self.loaded += [value or "" for name, value in attrs if name in ("src", "href")]

    def handle_data(self, data: str) -> None:
        self.text += data


@flow(name=HOSTILE)
def hostile(x: int) -> int:
    if x > 2:
        raise ValueError(HOSTILE)
    return x


async def reported(values: list[int]) -> RunReport:
    async with Engine(error_recovery=ErrorRecovery(max_retries=0)) as engine:
        execution = engine.submit(flows.map(hostile), values, trace=True)
        try:
            await execution
        except ValueError:
            pass
        return RunReport.of(execution)


async def test_a_report_has_the_percentiles_of_each_node(tmp_path: Path) -> None:
    report = await reported([0, 1, 2])
    report.write(tmp_path / "run.json")
    data = json.loads((tmp_path / "run.json").read_text())
    assert (data["attempts"], data["error"]) == (1, None)
    whole, each = data["nodes"]
    assert (whole["calls"], each["calls"], each["label"]) == (1, 3, HOSTILE)
    assert 0 < each["p50_s"] <= each["p90_s"] <= each["p99_s"] <= whole["total_s"]


async def test_a_report_as_text_says_what_failed() -> None:
    text = (await reported([1, 3])).text()
    assert "failed with ValueError" in text.splitlines()[0]
    assert "█" in text


async def test_the_page_loads_nothing_and_names_stay_text(tmp_path: Path) -> None:
    report = await reported([1, 3])
    report.write(tmp_path / "run.html")
    page = Elements()
    page.feed((tmp_path / "run.html").read_text(encoding="utf-8"))
    assert "script" not in page.tags
    assert {"svg", "rect", "table"} <= page.tags
    assert page.loaded == []
    assert HOSTILE in page.text


async def test_only_a_traced_run_and_known_formats_are_reported(tmp_path: Path) -> None:
    async with Engine() as engine:
        execution = engine.submit(hostile, 1)
        await execution
        with pytest.raises(ConfigError, match="trace=True"):
            RunReport.of(execution)
    with pytest.raises(ConfigError, match=r"FILE\.html"):
        (await reported([1])).write(tmp_path / "run.pdf")


def test_a_percentile_is_one_of_the_values() -> None:
    values = [float(n) for n in range(1, 101)]
    assert [percentile(values, p) for p in (0, 50, 99, 100)] == [1.0, 50.0, 99.0, 100.0]
    assert percentile([7.0], 99) == 7.0
