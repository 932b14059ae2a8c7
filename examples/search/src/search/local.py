"""The flows for the command line. They read local files and trust SEARCH_USER: never serve them."""

from pathlib import Path

from pydantic import DirectoryPath, PositiveInt

from holon_actors import flow, flows, needs
from search.pipelines import add, decode, find, split
from search.settings import Settings, settings
from search.store import Document, Query, Text

SUFFIXES = {".md", ".rst", ".txt"}


def files(directory: DirectoryPath) -> list[Path]:
    found = sorted(directory.rglob("*"))
    return [path for path in found if path.suffix.lower() in SUFFIXES and path.is_file()]


def read(path: Path, *, settings: Settings = needs(settings)) -> Text:
    return split(settings.user, str(path), decode(str(path), path.read_bytes()))


def total(documents: list[Document]) -> dict[str, int]:
    return {"documents": len(documents), "passages": sum(each.passages for each in documents)}


def query(text: str, limit: PositiveInt = 5, *, settings: Settings = needs(settings)) -> Query:
    return Query(settings.user, text, limit)


ingest = flow(
    flow(files, isolation="thread")
    | flows.map(flow(read, isolation="thread") | add, concurrency=32)
    | total,
    name="ingest",
    description="Add the text files below a directory.",
)

search = flow(flow(query) | find, name="search", description="Return the passages that best match.")
