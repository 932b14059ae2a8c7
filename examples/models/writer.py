"""Streams the tokens with which distilgpt2 continues a text. See docs/how-to/serve-a-model.md."""

from collections.abc import AsyncIterator, Iterator

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

from holon_actors import Actor, ActorSystem, flow, handler, needs, resource

NAME = "distilbert/distilgpt2"


class Writer(Actor):
    def started(self) -> None:
        torch.set_num_threads(1)
        self.tokenizer = AutoTokenizer.from_pretrained(NAME)
        self.model = AutoModelForCausalLM.from_pretrained(NAME)

    @handler
    def is_ready(self) -> bool:
        return True

    @handler
    @torch.inference_mode()
    def tokens(self, prompt: str) -> Iterator[str]:
        ids = self.tokenizer(prompt, return_tensors="pt").input_ids[:, -1000:]
        cache = None
        for _ in range(8 if prompt else 0):
            output = self.model(ids, past_key_values=cache)
            cache = output.past_key_values
            ids = output.logits[:, -1:].argmax(dim=-1)
            yield self.tokenizer.decode(ids[0])


@resource
async def writer():
    async with ActorSystem("models", ask_timeout=300) as system:
        ref = system.spawn(Writer, dispatcher="process")
        await ref.ask(Writer.is_ready())  # The server is ready once the model has loaded.
        yield ref


@flow
async def write(prompt: str, *, ref=needs(writer)) -> AsyncIterator[str]:
    async for token in ref.stream(Writer.tokens(prompt)):
        yield token
