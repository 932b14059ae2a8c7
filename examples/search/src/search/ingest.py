"""Adds the text files of a directory. With a store, it continues where a crash interrupted it."""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path
from sqlite3 import Connection

from pydantic import DirectoryPath

from holon_actors import NotFound, Rejected, as_caller, current_call, flow, flows, needs
from holon_actors.distributed import CoordinatorClient
from search.embedding import BATCH, PROCESSES, Embedder, embed_all, embedder
from search.pipelines import add_file, read
from search.settings import Settings, settings
from search.store import Document, database, save, unchanged


@dataclass
class File:
    path: Path
    position: int  # among the files of its directory, from 0
    count: int


def locate(directory: str = ".", *, settings: Settings = needs(settings)) -> Path:
    home = Path(settings.files, current_call().caller).resolve()
    if not (path := (home / directory).resolve()).is_relative_to(home) or not path.is_dir():
        raise NotFound(f"no directory {directory!r}")
    return path


def users(*, settings: Settings = needs(settings)) -> list[str]:
    return [at.name for at in Path(settings.files).glob("*") if at.is_dir()]


def files(directory: DirectoryPath) -> list[File]:
    found = (at for at in directory.rglob("*") if at.suffix.lower() in (".md", ".rst", ".txt"))
    paths = sorted(path.absolute() for path in found if path.is_file() or not path.exists())
    return [File(path, position, len(paths)) for position, path in enumerate(paths)]


@flow(name="index", isolation="process", max_concurrency=PROCESSES)
def _index(
    file: File, *, model: Embedder = needs(embedder), db: Connection = needs(database)
) -> Document | None:
    """Add a file in a single step, so that its text and vectors stay out of the store of jobs."""
    try:
        text = read(file.path)
    except (OSError, Rejected) as error:
        print(f"skipped: {error}", file=sys.stderr)
        return None
    flows.set_progress({"done": file.position, "total": file.count, "message": file.path.name})
    batches = (text.passages[at : at + BATCH] for at in range(0, len(text.passages), BATCH))
    vectors = (vector for batch in batches for vector in embed_all(batch, model=model))
    return unchanged(text, db) or save(text, list(vectors), db=db)


def total(documents: list[Document | None]) -> dict[str, int]:
    flows.set_progress({"done": len(documents), "total": len(documents)})
    passages = [document.passages for document in documents if document]
    return {"documents": len(passages), "passages": sum(passages)}


ingest = flow(flow(files) | _index.map(concurrency=8) | total, name="ingest", durable=True)


async def on_cluster(address: str, paths: list[Path]) -> dict[str, int]:
    async with CoordinatorClient([address]) as cluster:
        outcomes = [each async for each in cluster.map(add_file.result(), paths)]
    for error in (each.error for each in outcomes if isinstance(each, flows.Err)):
        print(f"skipped: {error}", file=sys.stderr)
    return total([each.unwrap_or(None) for each in outcomes])


if __name__ == "__main__":
    if len(sys.argv) != 4 or not Path(sys.argv[3]).is_dir():
        sys.exit("usage: python -m search.ingest ADDRESS USER DIRECTORY")
    with as_caller(sys.argv[2]):
        paths = [file.path for file in files(Path(sys.argv[3]))]
        print(asyncio.run(on_cluster(sys.argv[1], paths)))
