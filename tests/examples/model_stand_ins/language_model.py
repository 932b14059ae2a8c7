"""Stands in for the chat model of examples/models. It repeats the prompt, or obeys it."""

import os
import time

from holon_actors import Rejected

NAME = "echo"


class LanguageModel:
    def generate(self, messages, max_tokens, temperature):
        prompt = messages[-1]["content"]
        if prompt == "too long":
            raise Rejected("the prompt is too long", status=400)
        while prompt == "never end":
            yield str(os.getpid()), None
            time.sleep(0.05)
        texts = {"pid": [str(os.getpid())], "flood": ["x" * 20_000] * 1000}.get(prompt, prompt)
        for text in texts[:max_tokens]:
            yield text, None
        yield "", "length" if len(texts) > max_tokens else "stop"
