"""The flows to serve: `add` stores a document, and `search` answers a query."""

import re
from typing import Annotated

from pydantic import Field

from holon_actors import flow, flows
from search.embedding import embed
from search.store import Document, Query, nearest, save

PASSAGE_WORDS = 100


def split(name: str, text: str) -> Document:
    """Split a text into passages. A passage ends with a paragraph where possible."""
    passages: list[list[str]] = []
    for words in map(str.split, re.split(r"\n\s*\n", text)):
        for start in range(0, len(words), PASSAGE_WORDS):
            piece = words[start : start + PASSAGE_WORDS]
            if passages and len(passages[-1]) + len(piece) <= PASSAGE_WORDS:
                passages[-1] += piece
            else:
                passages.append(piece)
    return Document(name, [" ".join(words) for words in passages])


def passages(document: Document) -> list[str]:
    return document.passages


def query(
    text: Annotated[str, Field(min_length=1, max_length=1000)],
    limit: Annotated[int, Field(ge=1, le=100)] = 5,
) -> Query:
    return Query(text, limit)


def query_text(query: Query) -> str:
    return query.text


add = flow(
    flow(split, isolation="thread")
    | flows.parallel(document=flows.identity, vectors=passages | embed.map(concurrency=128))
    | flows.merge(save),
    name="add",
    description="Store a document, and return the number of its passages.",
)

search = flow(
    flow(query)
    | flows.parallel(query=flows.identity, vector=query_text | embed)
    | flows.merge(nearest),
    name="search",
    description="Return the passages that best match a text.",
)
