"""Generates the answers of SmolLM2, a small chat model. See docs/how-to/serve-a-model.md."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, TextIteratorStreamer

from holon_actors import Rejected

NAME = "HuggingFaceTB/SmolLM2-135M-Instruct"
PROMPT_TOKENS_MAX = 2048


class LanguageModel:
    def __init__(self) -> None:
        torch.set_num_threads(1)
        self.tokenizer = AutoTokenizer.from_pretrained(NAME)
        self.model = AutoModelForCausalLM.from_pretrained(NAME, dtype=torch.float32)

    def generate(
        self, messages: list[dict[str, str]], max_tokens: int, temperature: float
    ) -> Iterator[tuple[str, str | None]]:
        """Yield pairs of a text and a finish reason. Only the last pair has a reason."""
        inputs = self.tokenizer.apply_chat_template(
            messages, add_generation_prompt=True, return_dict=True, return_tensors="pt"
        )
        if inputs["input_ids"].shape[1] > PROMPT_TOKENS_MAX:
            raise Rejected(f"the prompt has more than {PROMPT_TOKENS_MAX} tokens", status=400)
        options = {**inputs, "max_new_tokens": max_tokens}
        if temperature >= 0.01:  # A lower one could overflow the probabilities.
            options |= {"do_sample": True, "temperature": temperature}

        streamer = TextIteratorStreamer(self.tokenizer, skip_prompt=True, skip_special_tokens=True)
        caller_left = threading.Event()
        options["stopping_criteria"] = [lambda *_, **__: caller_left.is_set()]
        with ThreadPoolExecutor(1) as thread:
            generation = thread.submit(self.model.generate, streamer=streamer, **options)
            generation.add_done_callback(lambda _: streamer.end())
            try:
                for text in streamer:
                    yield text, None
            finally:
                caller_left.set()
            last_token = generation.result()[0, -1]
        yield "", "stop" if last_token == self.tokenizer.eos_token_id else "length"
