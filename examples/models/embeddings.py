"""Serves MiniLM, which turns a text into a vector. See docs/how-to/serve-a-model.md."""

import torch
from transformers import AutoModel, AutoTokenizer

from holon_actors import flow, needs, resource

NAME = "sentence-transformers/all-MiniLM-L6-v2"


@resource
def minilm():
    torch.set_num_threads(1)
    return AutoTokenizer.from_pretrained(NAME), AutoModel.from_pretrained(NAME)


@flow(isolation="process", max_concurrency=2, cancel_grace="30s")
@torch.inference_mode()
def _embed_all(texts: list[str], *, loaded=needs(minilm)) -> torch.Tensor:
    tokenizer, model = loaded
    tokens = tokenizer(texts, padding=True, truncation=True, return_tensors="pt")
    states = model(**tokens).last_hidden_state
    sums = (states * tokens["attention_mask"].unsqueeze(-1)).sum(dim=1)
    return torch.nn.functional.normalize(sums)  # one row for each text


embed = _embed_all.batch(32, "5ms")
