"""One command measures the published rows, and writes their tables."""

import shutil

import pytest

from benchmarks import publish
from benchmarks.published_rows import HEADLINES, TABLES, Headline
from tests.examples.pages import REPOSITORY

VALUES = {"holon": 3000.0, "DBOS, threads": 2000.0, "FastAPI on Granian": 300.0}


@pytest.fixture
def root(tmp_path, monkeypatch):
    (tmp_path / "docs").mkdir()
    for page in publish.PAGES:
        shutil.copy(REPOSITORY / page, tmp_path / page)
    monkeypatch.setattr(publish, "measure", lambda _, entrant, __: VALUES.get(entrant.system, 1e3))
    monkeypatch.setattr(publish, "absent", lambda *_: None)
    return tmp_path


def texts(root):
    return [(root / page).read_text() for page in publish.PAGES]


def test_each_row_is_written_once_with_the_best_setup_of_its_peer(root):
    publish.publish(root)
    _, performance = texts(root)
    assert "64 jobs | 3.00 k/s | DBOS, threads | 2.00 k/s | 1.5x |" in performance
    assert "| FastAPI on Granian | 300,000,000 µs | 0.10x |" in performance
    for rows in TABLES.values():
        for row in rows:
            assert performance.count(f"| {row.label} |") == 1


def test_a_headline_has_its_own_words_and_the_figures_of_the_peer_that_it_names(root, monkeypatch):
    headline = Headline("http-order", "A request", "Litestar", "A framework")
    monkeypatch.setattr(publish, "HEADLINES", (headline,))
    publish.publish(root)
    readme, _ = texts(root)
    line = "| A request | 3,000,000,000 µs | A framework | 1,000,000,000 µs | 0.33x |"
    assert f"|---|\n{line}\n\n" in readme


def test_the_readme_has_the_headlines_of_the_manual(root, monkeypatch):
    monkeypatch.delattr(publish, "measure")  # Copying must measure nothing.
    publish.publish(root, ["headlines"])
    assert texts(root) == texts(REPOSITORY)


def test_one_table_can_be_written_alone(root):
    publish.publish(root, ["actors"])
    new_lines = "".join(texts(root)).splitlines()
    old_lines = "".join(texts(REPOSITORY)).splitlines()
    changed = [new for new, old in zip(new_lines, old_lines, strict=True) if new != old]
    labels = [line.split("|")[1].strip() for line in changed]
    works = {row.work for row in TABLES["actors"]}
    headlines = [headline.label for headline in HEADLINES if headline.work in works]
    assert labels == headlines + [row.label for row in TABLES["actors"]]


def test_a_missing_peer_leaves_the_pages_as_they_are(root, monkeypatch):
    monkeypatch.setattr(publish, "absent", lambda worker, _: "Ray" if "ray" in worker else None)
    with pytest.raises(SystemExit, match="Ray is not installed"):
        publish.publish(root)
    assert texts(root) == texts(REPOSITORY)
