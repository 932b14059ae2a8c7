"""Keeps passages and their vectors in SQLite."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

import numpy as np

from holon_actors import flow, needs, resource
from search.settings import Settings, settings

SCHEMA = """
pragma journal_mode = wal;
create table if not exists model (id integer primary key, name text);
create table if not exists passages (document text, text text, vector blob);
create index if not exists by_document on passages (document);
"""


@dataclass
class Document:
    name: str
    passages: list[str]


@dataclass
class Query:
    text: str
    limit: int


@dataclass
class Hit:
    document: str
    text: str
    score: float


@resource
def database_file(settings: Settings = needs(settings)) -> str:
    """Create the tables. A file has one model, as the vectors of two cannot be compared."""
    with closing(sqlite3.connect(settings.database, timeout=30)) as db, db:
        db.executescript(SCHEMA)
        db.execute("insert or ignore into model values (1, ?)", (settings.model,))
        (model,) = db.execute("select name from model").fetchone()
    if model != settings.model:
        raise ValueError(f"{settings.database} was built with {model}, not {settings.model}")
    return settings.database


@resource(scope="call")
def database(path: str = needs(database_file)) -> Iterator[sqlite3.Connection]:
    """One transaction per call."""
    with closing(sqlite3.connect(path, timeout=30)) as db, db:
        yield db


@flow(isolation="thread", max_concurrency=1)  # SQLite has one writer at a time
def save(
    document: Document, vectors: list[bytes], *, db: sqlite3.Connection = needs(database)
) -> int:
    """Store a document in place of an earlier one of its name. Returns the number of passages."""
    db.execute("delete from passages where document = ?", (document.name,))
    rows = [(document.name, *each) for each in zip(document.passages, vectors, strict=True)]
    db.executemany("insert into passages values (?, ?, ?)", rows)
    return len(rows)


@flow(isolation="thread")
def nearest(query: Query, vector: bytes, *, db: sqlite3.Connection = needs(database)) -> list[Hit]:
    """Return the passages that are most similar to the query."""
    rows = db.execute("select document, text, vector from passages").fetchall()
    wanted = np.frombuffer(vector, np.float32)
    stored = np.frombuffer(b"".join(row[2] for row in rows), np.float32).reshape(-1, len(wanted))
    scores = stored @ wanted
    best = np.argsort(-scores, kind="stable")[: query.limit]
    return [Hit(rows[at][0], rows[at][1], round(float(scores[at]), 3)) for at in best]
