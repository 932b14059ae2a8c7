"""Adds the text files of a directory. It reads local files, so it is not in the served module."""

import asyncio
import sys
from pathlib import Path

from pydantic import DirectoryPath

from holon_actors import as_caller, flow, flows
from holon_actors.distributed import CoordinatorClient
from search.pipelines import add_file
from search.store import Document

SUFFIXES = {".md", ".rst", ".txt"}


def files(directory: DirectoryPath) -> list[Path]:
    found = (path for path in directory.rglob("*") if path.suffix.lower() in SUFFIXES)
    return sorted(path.absolute() for path in found if path.is_file() or not path.exists())


def total(outcomes: list[flows.Ok[Document] | flows.Err]) -> dict[str, int]:
    for error in (each.error for each in outcomes if isinstance(each, flows.Err)):
        print(f"skipped: {error}", file=sys.stderr)
    documents = [each.value for each in outcomes if isinstance(each, flows.Ok)]
    return {"documents": len(documents), "passages": sum(each.passages for each in documents)}


ingest = flow(
    flow(files, isolation="thread") | add_file.result().map(concurrency=32) | total,
    name="ingest",
    description="Add the text files below a directory.",
)


async def on_cluster(address: str, user: str, paths: list[Path]) -> dict[str, int]:
    async with CoordinatorClient([address]) as cluster:
        with as_caller(user):
            return total([each async for each in cluster.map(add_file.result(), paths)])


if __name__ == "__main__":
    if len(sys.argv) != 4 or not Path(sys.argv[3]).is_dir():
        sys.exit("usage: python -m search.ingest ADDRESS USER DIRECTORY")
    print(asyncio.run(on_cluster(sys.argv[1], sys.argv[2], files(Path(sys.argv[3])))))
