"""User code that sets a context variable and never resets it.

Each visit adds a name to the variable, and returns all names. So a result shows whose changes the
code could see.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import Annotated

from pydantic import AfterValidator, BaseModel, field_serializer

visitors: ContextVar[str] = ContextVar("visitors", default="")


def visit(name: str) -> str:
    visitors.set(f"{visitors.get()} {name}".strip())
    return visitors.get()


async def visit_async(name: str) -> str:
    return visit(name)


async def visit_and_wait(name: str) -> str:
    visit(name)
    await asyncio.sleep(0)
    return visitors.get()


VISITS = [visit, visit_async, visit_and_wait]


def _note_validation(name: str) -> str:
    visit("validator")
    return name


Validated = Annotated[str, AfterValidator(_note_validation)]


def visit_validated(name: Validated) -> str:
    return visit(name)


class Order(BaseModel):
    """An input whose validator sets the variable, also when it is decoded."""

    name: Validated


class Receipt(BaseModel):
    """A result whose serializer sets the variable."""

    seen: str

    @field_serializer("seen")
    def _note_serialization(self, seen: str) -> str:
        visit("serializer")
        return seen


def visit_with_receipt(name: str) -> Receipt:
    return Receipt(seen=visit(name))
