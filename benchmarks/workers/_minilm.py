"""MiniLM on PyTorch, as Holon and LitServe both serve it."""

import os
from pathlib import Path
from typing import Any

NAME = "sentence-transformers/all-MiniLM-L6-v2"
BATCH = 32
SIZES_FILE = "MINILM_SIZES_FILE"  # This variable names a file, which gets the size of each batch.


class MiniLM:
    """Turns texts into vectors of length one, in one thread."""

    def __init__(self) -> None:
        import torch
        from transformers import AutoModel, AutoTokenizer

        torch.set_num_threads(1)
        self._tokenizer = AutoTokenizer.from_pretrained(NAME)
        self._model = AutoModel.from_pretrained(NAME)

    def __call__(self, texts: list[str]) -> Any:
        """Return an array with one row for each text."""
        import torch

        with Path(os.environ[SIZES_FILE]).open("a") as sizes:
            print(len(texts), file=sizes)
        tokens = self._tokenizer(texts, padding=True, truncation=True, return_tensors="pt")
        with torch.inference_mode():
            states = self._model(**tokens).last_hidden_state
            sums = (states * tokens["attention_mask"].unsqueeze(-1)).sum(1)
            return torch.nn.functional.normalize(sums).numpy()
