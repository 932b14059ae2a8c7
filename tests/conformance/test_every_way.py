"""Every way of running gives what a plain engine gives, except as the manual's table says."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.conformance.catalog import CALLS
from tests.conformance.differences import ROWS, expected
from tests.conformance.ways import WAYS, parameters

PAGE = Path(__file__).parents[2] / "docs" / "differences.md"


@pytest.mark.slow
def test_a_plain_engine_gives_what_the_catalog_says(on_engine):
    found = {n: e.failure.cls if e.failure else e.result for n, e in on_engine.items()}
    wanted = {n: getattr(call.gives, "__name__", call.gives) for n, call in CALLS.items()}
    assert found == wanted


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("way", parameters(on_backends=False))
async def test_each_call_ends_as_on_a_plain_engine(mismatches):
    found = await mismatches()
    assert not found, found


def test_the_manual_has_exactly_the_expected_differences():
    page = PAGE.read_text()
    item = r"^- \*\*(.+?)\.\*\*.+?^  \*Applies to:\* ([^\n]+)\.$"
    items = re.findall(item, page, re.MULTILINE | re.DOTALL)
    written = [(title, tuple(kinds.replace("`", "").split(", "))) for title, kinds in items]
    assert written == [(title, kinds) for title, kinds, _ in ROWS]


def test_each_difference_shows_in_each_kind_of_way_that_it_names(on_engine):
    shown = {
        (title, kind)
        for kind in {way.kind for way in WAYS.values()}
        for name, ending in on_engine.items()
        for title in expected(kind, name, ending)[1]
    }
    assert shown == {(title, kind) for title, kinds, _ in ROWS for kind in kinds}
