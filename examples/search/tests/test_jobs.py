from pathlib import Path

import pytest
from search import jobs
from search.api import search
from search.embedding import embedder, lexical
from search.settings import Settings, settings

from holon_actors import NotFound, as_caller
from holon_actors.durable import DurableEngine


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


async def test_each_file_is_one_step():
    async with DurableEngine(":memory:", flows=[jobs.ingest]) as engine:
        assert await engine.execute(jobs.ingest, ".", id="all") == {"documents": 5, "passages": 5}
        steps = [step.name for step in (await engine.describe("all")).steps]
    assert steps == ["locate", "files", *["index"] * 5, "total"]


async def test_the_job_reports_how_many_files_are_done():
    async with DurableEngine(":memory:", flows=[jobs.ingest]) as engine:
        await engine.execute(jobs.ingest, ".", id="all")
        assert (await engine.describe("all")).progress == {"done": 5, "total": 5}


async def test_the_nightly_job_gives_each_user_their_own_files():
    async with DurableEngine(":memory:", [jobs.ingest], schedules=[jobs.nightly]) as engine:
        await engine.execute("reindex")
    assert await texts_of("ada") == {"one", "two", "three", "four", "five"}
    assert await texts_of("bob") == {"six"}
