"""Adds the text files of a directory. It reads local files, so it is not in the served module."""

import codecs
import logging
from pathlib import Path

from pydantic import DirectoryPath

from holon_actors import flow, flows
from search.api import add

SUFFIXES = {".md", ".rst", ".txt"}


def files(directory: DirectoryPath) -> list[Path]:
    found = sorted(directory.rglob("*"))
    return [path for path in found if path.suffix.lower() in SUFFIXES and path.is_file()]


def read(path: Path) -> dict[str, str]:
    data = path.read_bytes()
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        logging.getLogger(__name__).warning("%s is not Unicode: read as Windows-1252", path)
        text = data.decode("cp1252", errors="replace")
    return {"name": str(path), "text": "\n".join(text.splitlines())}


def total(passages: list[int]) -> dict[str, int]:
    return {"documents": len(passages), "passages": sum(passages)}


ingest = flow(
    flow(files, isolation="thread")
    | flows.map(flow(read, isolation="thread") | flows.merge(add), concurrency=32)
    | total,
    name="ingest",
    description="Add the text files below a directory.",
)
