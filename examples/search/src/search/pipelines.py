"""What the server and the command line share: `add` stores a text, and `find` answers a query."""

import json
import re
from pathlib import Path

from holon_actors import Rejected, flow, flows
from search.embedding import embed
from search.store import Query, Text, nearest, save

PASSAGE_WORDS = 100


def decode(name: str, data: bytes) -> str:
    try:
        text = data.decode(json.detect_encoding(data))
    except UnicodeDecodeError:
        raise Rejected(f"{name} is not Unicode: save it as UTF-8") from None
    return re.sub(r"\r\n?", "\n", text)


def split(name: str, text: str) -> Text:
    """Split a text into passages. A passage ends with a paragraph where possible."""
    passages: list[list[str]] = []
    for words in map(str.split, re.split(r"\n\s*\n", text)):
        for start in range(0, len(words), PASSAGE_WORDS):
            piece = words[start : start + PASSAGE_WORDS]
            if passages and len(passages[-1]) + len(piece) <= PASSAGE_WORDS:
                passages[-1] += piece
            else:
                passages.append(piece)
    return Text(name, text, [" ".join(words) for words in passages])


@flow(isolation="thread")
def read(path: Path) -> Text:
    if "\0" in (text := decode(str(path), path.read_bytes())):
        raise Rejected(f"{path} is not a text file")
    return split(str(path), text)


def passages(text: Text) -> list[str]:
    return text.passages


def query_text(query: Query) -> str:
    return query.text


_with_vectors = flows.parallel(text=flows.identity, vectors=passages | embed.map(concurrency=128))
add = flow(_with_vectors | flows.merge(save), name="add")
add_file = flow(read | add, name="add_file")

_with_vector = flows.parallel(query=flows.identity, vector=query_text | embed)
find = flow(_with_vector | flows.merge(nearest), name="find")
