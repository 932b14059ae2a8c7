import asyncio
from pathlib import Path

import pytest
from search import api
from search.api import search
from search.embedding import embedder, lexical
from search.ingest import ingest
from search.pipelines import split
from search.settings import Settings, settings, users_by_token

from holon_actors import (
    Credentials,
    Engine,
    FlowInputError,
    NotFound,
    ResourceError,
    Unauthenticated,
    as_caller,
)
from holon_actors.integrations.http import UploadFile

TEXTS = {
    "bread.txt": "Knead the dough, let it rise overnight, and bake it in a hot oven.",
    "bicycle.md": "To mend a flat tyre, take off the wheel and patch the inner tube.",
    "café.txt": "Le café crème se sert très chaud.",
}


@pytest.fixture(autouse=True)
def database(tmp_path):
    with settings.override(Settings(str(tmp_path / "search.db"))) as used:
        yield used.database


@pytest.fixture(autouse=True)
def _as_ada():
    with as_caller("ada"):
        yield


@pytest.fixture
def without_model():
    with embedder.override(lexical):
        yield


def write_texts(directory, encoding="utf-8"):
    for name, text in TEXTS.items():
        (directory / name).write_text(text, encoding)
    return directory


def test_splitting_loses_no_word():
    text = "A title\n\n" + "word " * 250 + "\n\nThe end"
    passages = split("long", text).passages
    assert [len(each.split()) for each in passages] == [2, 100, 100, 52]
    assert " ".join(passages).split() == text.split()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_files_are_found_by_their_words(encoding, tmp_path, without_model):
    assert ingest(write_texts(tmp_path, encoding)) == {"documents": 3, "passages": 3}
    (hit,) = await search("crème", limit=1)
    assert hit.text == TEXTS["café.txt"]


def test_files_that_cannot_be_read_are_skipped_and_named(tmp_path, without_model, capsys):
    (tmp_path / "broken.md").symlink_to("missing")
    (tmp_path / "photo.txt").write_bytes(b"PNG\0")
    (tmp_path / "windows.txt").write_text("crème", "cp1252")
    assert ingest(write_texts(tmp_path)) == {"documents": 3, "passages": 3}
    broken, photo, windows = capsys.readouterr().err.splitlines()
    assert "broken.md" in broken
    assert "photo.txt is not a text file" in photo
    assert "windows.txt is not Unicode: save it as UTF-8" in windows


async def test_a_document_replaces_an_earlier_one_of_its_name(without_model):
    with as_caller("ada"):
        assert await search("anything") == []
        first = await api.upload(UploadFile(b"first draft", filename="notes"))
        assert await api.upload(UploadFile(b"second draft"), name="notes") == first
        assert [hit.text for hit in await search("draft")] == ["second draft"]
        assert api.download(first.id).read() == b"second draft"


async def test_only_its_owner_can_find_read_and_delete_a_document(without_model):
    with as_caller("ada"):
        stored = await api.upload(UploadFile(b"a draft", filename="notes"))
    with as_caller("bob"):
        assert await search("draft") == []
        for each in (api.document, api.download, api.delete):
            with pytest.raises(NotFound):
                each(stored.id)
    with as_caller("ada"):
        assert api.document(stored.id) == stored
        api.delete(stored.id)
        assert await search("draft") == []


def test_a_token_names_its_user():
    known = Settings(users=users_by_token("ada:secret, bob:other"))
    assert api.authenticate(Credentials("other"), settings=known) == "bob"
    for token in (None, "secre", "sécret", "ada"):
        with pytest.raises(Unauthenticated):
            api.authenticate(Credentials(token), settings=known)


@pytest.mark.parametrize("text", ["ada", "ada:", ":secret", "ada:same,bob:same"])
def test_incomplete_and_shared_tokens_are_rejected(text):
    with pytest.raises(ValueError, match="SEARCH_TOKENS"):
        users_by_token(text)


async def test_a_database_of_another_model_is_rejected(database, without_model):
    await search("draft")
    with settings.override(Settings(database, "other")), pytest.raises(ResourceError):
        await search("draft")


async def test_concurrent_queries_on_an_engine_get_their_own_results(tmp_path, without_model):
    async with Engine() as engine:
        await engine.execute(ingest, write_texts(tmp_path))
        found = await asyncio.gather(*(engine.submit(search, q) for q in ["dough", "tyre"] * 32))
        with pytest.raises(FlowInputError):
            await engine.execute(search, {"text": "dough", "limit": 0})
    assert [Path(hits[0].name).stem for hits in found] == ["bread", "bicycle"] * 32


@pytest.mark.model
async def test_the_model_finds_a_text_that_shares_no_word_with_the_query(tmp_path):
    async with Engine() as engine:
        await engine.execute(ingest, write_texts(tmp_path))
        for query, name in [("puncture repair", "bicycle"), ("sourdough loaf recipe", "bread")]:
            hits = await engine.execute(search, query)
            assert Path(hits[0].name).stem == name
