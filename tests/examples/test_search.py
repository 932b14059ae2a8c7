"""The reference application: its own tests, its types, and the commands of its README."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import httpx
import pytest

from tests.examples.served_search import ADA, API, BOB, served

ROOT = Path(__file__).parents[2]
SEARCH = ROOT / "examples" / "search"
PAGES = ("dashboard", "kafka", "resources", "security")
# Some mirrors advise a timeout of years, with which httpcore2 fails to connect.
HUB_SETTINGS = {"HF_HUB_DISABLE_TELEMETRY": "1", "HF_HUB_ETAG_TIMEOUT": "250"}


def python(*arguments, **variables):
    ended = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=SEARCH,
        env=os.environ | HUB_SETTINGS | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def best_page_for(query, directory, **variables):
    """Ingest a few pages of the manual and search them, with the commands of the README."""
    for page in PAGES:
        shutil.copy(ROOT / "docs" / f"{page}.md", directory)
    variables["SEARCH_DATABASE"] = str(directory / "search.db")
    holon = ("holon_actors", "run", "--caller", "ada")
    ingest, search = "src/search/ingest.py", "src/search/api.py:search"
    found = python(*holon, ingest, "--input", f"directory={directory}", **variables)
    assert json.loads(found)["documents"] == len(PAGES)
    hits = python(*holon, search, "--input", f"text={query}", **variables)
    return Path(json.loads(hits)[0]["name"]).stem


@pytest.mark.full
@pytest.mark.system
def test_it_is_typed_strictly():
    options = "--strict", "--ignore-missing-imports", "--follow-imports=silent"
    python("mypy", *options, f"--cache-dir={ROOT / '.mypy_cache' / 'search'}", "src")


@pytest.mark.full
@pytest.mark.system
def test_its_own_tests_pass():
    assert " passed" in python("pytest", "-q", "-p", "no:cacheprovider")


@pytest.mark.full
@pytest.mark.system
def test_it_finds_a_page_of_the_manual_without_the_model(tmp_path):
    query = "sqlite connection thread-safe scope"
    assert best_page_for(query, tmp_path, SEARCH_MODEL="lexical") == "resources"


@pytest.mark.full
@pytest.mark.system
def test_it_ingests_a_directory_on_a_cluster_past_unreadable_files(tmp_path):
    notes = tmp_path / "notes"
    notes.mkdir()
    (notes / "broken.md").symlink_to("missing")
    for page in PAGES:
        shutil.copy(ROOT / "docs" / f"{page}.md", notes)
    variables = {"SEARCH_DATABASE": str(tmp_path / "search.db"), "SEARCH_MODEL": "lexical"}
    holon, name = partial(python, "holon_actors", **variables), f"--name=search-{os.getpid()}"
    up = holon("cluster", "up", "src/search/pipelines.py:add_file", "--workers=2", "--json", name)
    try:
        address = json.loads(up)["address"]
        path = os.pathsep.join([str(SEARCH / "src"), str(ROOT)])
        found = python("search.ingest", address, "ada", str(notes), PYTHONPATH=path)
    finally:
        holon("cluster", "down", name)
    assert f"'documents': {len(PAGES)}," in found
    with closing(sqlite3.connect(tmp_path / "search.db")) as db:
        assert db.execute("select distinct owner from documents").fetchall() == [("ada",)]


@pytest.mark.full
@pytest.mark.system
def test_its_server_ingests_a_directory_as_a_job_and_for_a_session(tmp_path):
    (home := tmp_path / "files" / "ada").mkdir(parents=True)
    (home / "tea.txt").write_text("green tea")
    headers = {"Authorization": f"Bearer {ADA}", "Prefer": "wait=30"}
    with (
        served(tmp_path, f"--store={tmp_path / 'jobs.db'}", file=API.with_name("jobs.py")) as said,
        httpx.Client(base_url=said["http"], headers=headers, timeout=60, trust_env=False) as client,
    ):
        assert client.post("/ingest").json() == {"documents": 1, "passages": 1}
        (hit,) = client.get("/search", params={"text": "tea"}).json()
        assert client.get(f"/documents/{hit['document']}/text").text == "green tea"

        started = client.post("/session/ingestions", json=".")
        assert started.status_code == 202
        while (latest := client.get("/session").json()["ingestions"][0])["status"] == "running":
            pass
        assert latest["job"] == started.json()["ingestions"][0]["job"]
        assert latest["totals"] == {"documents": 1, "passages": 1}
        assert client.get(f"/jobs/{latest['job']}").json()["status"] == "done"
        of_bob = client.get("/session", headers={"Authorization": f"Bearer {BOB}"})
        assert of_bob.json() == {"waiting": [], "ingestions": []}


@pytest.mark.full
@pytest.mark.services("model")
def test_its_own_tests_pass_with_the_real_model():
    assert "1 passed" in python("pytest", "-q", "-p", "no:cacheprovider", "-m", "model")


@pytest.mark.services("model")
def test_the_real_model_finds_a_page_of_the_manual_by_its_meaning(tmp_path):
    query = "keep strangers from eavesdropping on traffic"
    assert best_page_for(query, tmp_path) == "security"
