"""A scripted stand-in for a language model."""

import asyncio
import json
import re
from collections.abc import AsyncIterator

from pydantic_ai.messages import ModelMessage, ToolReturnPart, UserPromptPart
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, DeltaToolCalls

TOKEN_S = 0.15


async def generate(
    messages: list[ModelMessage], _: AgentInfo
) -> AsyncIterator[str | DeltaToolCalls]:
    """Yield the tokens of the next message, and then the tool that it calls, if any."""
    parts = [part for message in messages for part in message.parts]
    request = next(str(part.content) for part in parts if isinstance(part, UserPromptPart))
    number = re.search(r"\d{1,9}", request)
    if number is None:
        yield "I can refund an order. Please ask again, with its number."
        return
    results = [part.content for part in parts if isinstance(part, ToolReturnPart)]
    text, tool = _next_message(number[0], results)
    for token in re.findall(r"\S+\s*", text):
        await asyncio.sleep(TOKEN_S)
        yield token
    if tool is not None:
        yield {0: DeltaToolCall(tool, json.dumps({"order": int(number[0])}))}


def _next_message(order: str, results: list[object]) -> tuple[str, str | None]:
    match results:
        case []:
            return f"Let me look up order {order} first.", "look_up"
        case [found]:
            return f"I found it: {found}. A refund needs your approval.", "refund"
        case _:
            return f"The result is: {results[-1]}. Thank you for your patience, and goodbye.", None
