"""Keeps documents, their passages and their vectors in SQLite."""

import heapq
import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass

import numpy as np

from holon_actors import current_call, flow, needs, resource
from search.settings import Settings, settings

SCHEMA = """
create table if not exists model (id integer primary key, name text);
create table if not exists documents (
    id integer primary key autoincrement, owner text, name text, text text, passages integer,
    unique (owner, name)
);
create table if not exists passages (
    document integer references documents on delete cascade, text text, vector blob
);
create index if not exists by_document on passages (document);
"""


@dataclass
class Text:
    name: str
    text: str
    passages: list[str]


@dataclass
class Document:
    id: int
    name: str
    passages: int


@dataclass
class Query:
    text: str
    limit: int


@dataclass
class Hit:
    document: int
    name: str
    text: str
    score: float


@resource
def database_file(settings: Settings = needs(settings)) -> str:
    """Create the tables. A file has one model, as the vectors of two cannot be compared."""
    with closing(sqlite3.connect(settings.database, timeout=30)) as db, db:
        with suppress(sqlite3.OperationalError):  # another process is making the same change
            db.execute("pragma journal_mode = wal")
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
        db.execute("pragma foreign_keys = on")
        yield db


def unchanged(text: Text, db: sqlite3.Connection) -> Document | None:
    """Return the stored document if it has this text already."""
    sql = "select id, name, passages from documents where owner = ? and name = ? and text = ?"
    row = db.execute(sql, (current_call().caller, text.name, text.text)).fetchone()
    return Document(*row) if row else None


@flow(isolation="thread", max_concurrency=1)  # SQLite has one writer at a time
def save(text: Text, vectors: list[bytes], *, db: sqlite3.Connection = needs(database)) -> Document:
    """Store a text in place of the caller's earlier one of its name, whose id it keeps."""
    (document,) = db.execute(
        "insert into documents values (null, ?, ?, ?, ?) on conflict do update"
        " set text = excluded.text, passages = excluded.passages returning id",
        (current_call().caller, text.name, text.text, len(vectors)),
    ).fetchone()
    db.execute("delete from passages where document = ?", (document,))
    rows = [(document, *each) for each in zip(text.passages, vectors, strict=True)]
    db.executemany("insert into passages values (?, ?, ?)", rows)
    return Document(document, text.name, len(rows))


@flow(isolation="thread")
def nearest(query: Query, vector: bytes, *, db: sqlite3.Connection = needs(database)) -> list[Hit]:
    """Return the caller's passages that are most similar to a query. It reads one at a time."""
    sql = "select id, name, p.text, vector from documents join passages p on document = id"
    rows = db.execute(f"{sql} where owner = ?", (current_call().caller,))
    wanted = np.frombuffer(vector, np.float32)
    scored = ((row, float(np.frombuffer(row[3], np.float32) @ wanted)) for row in rows)
    best = heapq.nlargest(query.limit, scored, key=lambda pair: pair[1])
    return [Hit(row[0], row[1], row[2], round(score, 3)) for row, score in best]
