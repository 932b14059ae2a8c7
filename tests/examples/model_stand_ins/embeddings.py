"""Stands in for MiniLM in examples/models. A text's vector has only its length."""

from array import array

from holon_actors import flow

NAME = "lengths"


@flow(isolation="process", max_concurrency=1)
def _embed_all(texts: list[str]) -> list:
    return [array("f", [len(text)]) for text in texts]


embed = _embed_all.batch(32, "5ms")
