"""Adds the text files of a directory. It reads local files, so it is not in the served module."""

from pathlib import Path

from pydantic import DirectoryPath

from holon_actors import current_call, flow, flows
from search.pipelines import add, decode, split
from search.store import Document, Text

SUFFIXES = {".md", ".rst", ".txt"}


def files(directory: DirectoryPath) -> list[Path]:
    found = sorted(directory.rglob("*"))
    return [path for path in found if path.suffix.lower() in SUFFIXES and path.is_file()]


def read(path: Path) -> Text:
    return split(current_call().caller, str(path), decode(str(path), path.read_bytes()))


def total(documents: list[Document]) -> dict[str, int]:
    return {"documents": len(documents), "passages": sum(each.passages for each in documents)}


ingest = flow(
    flow(files, isolation="thread")
    | flows.map(flow(read, isolation="thread") | add, concurrency=32)
    | total,
    name="ingest",
    description="Add the text files below a directory.",
)
