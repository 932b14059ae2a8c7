"""Turns texts into vectors of length one. Similar texts get similar vectors."""

import os
import re
import zlib
from collections.abc import Callable
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from holon_actors import flow, needs, resource
from search.settings import Settings, settings

Matrix = NDArray[np.float32]
Embedder = Callable[[list[str]], Matrix]

PROCESSES, BATCH = 2, 32
TOKENS_MAX = 256  # the model reads no further; 100 words of prose are about half of that


class MiniLM:
    """A sentence transformer in ONNX format. A text's vector is the sum of its tokens' vectors."""

    def __init__(self, name: str, threads: int) -> None:
        import onnxruntime
        from huggingface_hub import hf_hub_download
        from tokenizers import Padding, Tokenizer, Truncation

        def file(path: str) -> str:
            return str(Path(name, path)) if Path(name).is_dir() else hf_hub_download(name, path)

        tokenizer = Tokenizer.from_file(file("tokenizer.json"))
        tokenizer.truncation, tokenizer.padding = Truncation(TOKENS_MAX), Padding()
        self.tokenizer = tokenizer.compile()
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = threads
        self.session = onnxruntime.InferenceSession(file("onnx/model.onnx"), options)

    def __call__(self, texts: list[str]) -> Matrix:
        encoded = self.tokenizer.encode_batch(texts)
        ids = np.array([each.ids for each in encoded])
        mask = np.array([each.attention_mask for each in encoded])
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        tokens = self.session.run(None, inputs)[0]
        return np.asarray(np.einsum("btd,bt->bd", tokens, mask.astype(np.float32)))


def lexical(texts: list[str]) -> Matrix:
    """Count the words of each text. It needs no model, and finds only texts with the same words."""
    counts = np.zeros((len(texts), 4093), np.float32)
    for row, text in zip(counts, texts, strict=True):
        for word in re.findall(r"\w+", text.casefold()):
            row[zlib.crc32(word.encode()) % len(row)] += 1
    return np.sqrt(counts)


@resource
def embedder(settings: Settings = needs(settings)) -> Embedder:
    if settings.model == "lexical":
        return lexical
    return MiniLM(settings.model, threads=max(1, (os.cpu_count() or 1) // PROCESSES))


@flow(isolation="process", max_concurrency=PROCESSES, cancel_grace="30s")
def embed_all(texts: list[str], *, model: Embedder = needs(embedder)) -> list[bytes]:
    """Return the vector of each text, as 32-bit floats."""
    vectors = model(texts)
    vectors /= np.linalg.norm(vectors, axis=1, keepdims=True).clip(1e-9)
    return [vector.tobytes() for vector in vectors]


embed = embed_all.batch(BATCH, 0.005)  # takes one text; concurrent calls reach the model together
