"""The pydantic models that Holon and all its HTTP peers use."""

from datetime import datetime
from typing import Literal
from uuid import UUID

from pydantic import BaseModel, Field

from benchmarks.workers._served_data import PAGE


class Pair(BaseModel):
    """Two integers."""

    x: int
    y: int


class Address(BaseModel):
    """Where an order goes."""

    street: str
    city: str
    postcode: str


class Order(BaseModel):
    """Twenty fields of the usual types, two of them with constraints."""

    id: UUID
    placed: datetime
    state: Literal["open", "paid", "shipped"]
    customer: str = Field(max_length=100)
    email: str
    phone: str | None
    item: str
    currency: str
    shop: str
    note: str
    quantity: int = Field(ge=1)
    parcels: int
    points: int
    price: float
    tax: float
    weight: float
    gift: bool
    insured: bool
    tags: list[str]
    address: Address


ORDERS = [Order.model_validate(order) for order in PAGE]
