"""A local stand-in for a language model. Replace `generate` with a call of a real one."""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass

TOKEN_S = 0.15


@dataclass
class ToolCall:
    name: str
    order: int


@dataclass
class Message:
    role: str  # "user", "assistant" or "tool"
    text: str
    call: ToolCall | None = None


async def generate(messages: list[Message]) -> AsyncIterator[str | ToolCall]:
    """Yield the tokens of the next message, and then the tool that it calls, if any."""
    text, call = _next_message(messages)
    for token in re.findall(r"\S+\s*", text):
        await asyncio.sleep(TOKEN_S)
        yield token
    if call is not None:
        yield call


def _next_message(messages: list[Message]) -> tuple[str, ToolCall | None]:
    number = re.search(r"\d{1,9}", messages[0].text)
    if number is None:
        return "I can refund an order. Please ask again, with its number.", None
    order, result = int(number[0]), messages[-1].text
    match [each.call.name for each in messages if each.call]:
        case []:
            return f"Let me look up order {order} first.", ToolCall("look_up", order)
        case ["look_up"]:
            return f"I found it: {result}. A refund needs your approval.", ToolCall("refund", order)
        case _:
            return f"The result is: {result}. Thank you for your patience, and goodbye.", None
