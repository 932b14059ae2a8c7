"""Identifies what a model is asked, so that a stored response goes only to its own question.

The *question* of a request is what its messages from the user say. Instructions, tools and settings
do not count, so that a deploy can edit them while jobs wait. Jobs store the digest of a question,
so these rules must never change.
"""

import json
from hashlib import blake2b
from typing import Any


def question_digest(model_input: str | list[Any]) -> bytes:
    """Return the hash of the question in the input of a model."""
    if isinstance(model_input, str):
        model_input = [{"role": "user", "content": model_input}]
    messages = [
        _parts_of(item.get("content"))
        for item in model_input
        if isinstance(item, dict) and item.get("role") == "user"
    ]
    # The `repr` of an object that is no JSON may differ between processes.
    text = json.dumps(messages, sort_keys=True, default=lambda value: type(value).__name__)
    return blake2b(text.encode(), digest_size=16).digest()


def _parts_of(content: Any) -> list[Any]:
    """Return the texts and files of a message. Both ways to write a text give the same."""
    if not isinstance(content, list | tuple):
        return [content]
    return [part.get("text", part) if isinstance(part, dict) else part for part in content]
