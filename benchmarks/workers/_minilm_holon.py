"""The flow of `holon serve`, arranged as in the manual's "Serve a model"."""

from typing import Any

from benchmarks.workers._minilm import BATCH, MiniLM
from holon_actors import flow, needs, resource


@resource
def minilm() -> MiniLM:
    """Load the model."""
    return MiniLM()


@flow(isolation="process", max_concurrency=1, cancel_grace="30s", http=False)
def embed_all(texts: list[str], *, model: MiniLM = needs(minilm)) -> Any:
    """Return a vector for each text."""
    return model(texts)


predict = embed_all.batch(BATCH, "5ms")
