from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

import pytest
from search import jobs
from search.api import search
from search.embedding import embedder, lexical
from search.settings import Settings, settings

from holon_actors import NotFound, as_caller
from holon_actors.testing import TestEngine, crash_test


@pytest.fixture(autouse=True)
def files(tmp_path):
    for user, words in {"ada": "one two three four five", "bob": "six"}.items():
        (tmp_path / "files" / user).mkdir(parents=True)
        for word in words.split():
            (tmp_path / "files" / user / f"{word}.txt").write_text(word)
    used = Settings(str(tmp_path / "search.db"), "lexical", files=str(tmp_path / "files"))
    with settings.override(used), as_caller("ada"):
        yield Path(used.files)


async def texts_of(user):
    with as_caller(user):
        return {hit.text for hit in await search("anything", limit=100)}


def test_only_new_and_changed_files_are_embedded(files):
    jobs.ingest()
    (files / "ada" / "one.txt").write_text("uno")
    embedded = []
    with embedder.override(lambda texts: embedded.extend(texts) or lexical(texts)):
        assert jobs.ingest() == {"documents": 5, "passages": 5}
    assert embedded == ["uno"]


@pytest.mark.parametrize("directory", ["../bob", "/", "missing", "one.txt"])
def test_a_user_can_ingest_only_their_own_directories(directory):
    with pytest.raises(NotFound):
        jobs.ingest(directory)


def test_each_file_is_one_step(holon_engine):
    engine = holon_engine(flows=[jobs.ingest])
    assert engine.execute(jobs.ingest, ".") == {"documents": 5, "passages": 5}
    assert [step.name for step in engine.steps] == ["locate", "files", *["index"] * 5, "total"]


def test_the_job_reports_how_many_files_are_done(holon_engine):
    engine = holon_engine(flows=[jobs.ingest])
    engine.execute(jobs.ingest, ".", id="all")
    assert engine.describe("all").progress == {"done": 5, "total": 5}


async def test_the_nightly_job_gives_each_user_their_own_files():
    midnight = datetime(2030, 1, 1, tzinfo=UTC)
    async with TestEngine([jobs.ingest], [jobs.nightly], start=midnight) as engine:
        await engine.advance("2h")
        assert engine.submitted == []
        await engine.advance("30min")
    assert await texts_of("ada") == {"one", "two", "three", "four", "five"}
    assert await texts_of("bob") == {"six"}


def test_no_crash_loses_a_file_or_adds_it_twice(files):
    users = []

    async def scenario(engine):
        users.append(uuid4().hex)  # a new user has an empty index
        (files / users[-1]).mkdir()
        for word in ("one", "two"):
            (files / users[-1] / f"{word}.txt").write_text(word)
        with as_caller(users[-1]):
            assert await engine.execute(jobs.ingest, ".") == {"documents": 2, "passages": 2}

    async def invariant(engine):
        with as_caller(users[-1]):
            assert sorted(hit.text for hit in await search("anything")) == ["one", "two"]

    crash_test(scenario, invariant, faults=["crash", "duplicate"], flows=[jobs.ingest])
