"""No error quotes a hidden field, not even of an input that has failed its validation."""

import logging
import traceback
from dataclasses import dataclass, field

import pytest
from pydantic import BaseModel, Field, field_serializer, field_validator, model_serializer

from holon_actors import DurableEngine, Engine, FlowInputError, flow
from holon_actors.durable.admin.job_values import record_secret_flows
from holon_actors.flows.signatures.schema import masked_input, takes_secrets
from holon_actors.persistence.codec.inputs import encode_input
from holon_actors.persistence.plain_values import read_secret_flows, shown_input
from holon_actors.util.tracebacks import traceback_text

CARD = "4111-1111"


class NotInRepr(BaseModel):
    card: str = Field(repr=False, min_length=10)
    cents: int


class Excluded(BaseModel):
    card: str = Field(exclude=True)
    cents: int


class Serialized(BaseModel):
    card: str
    cents: int

    @field_serializer("card")
    def mask(self, card):
        return card[:2]


class SerializedWhole(BaseModel):
    card: str
    cents: int

    @model_serializer
    def mask(self):
        return {"cents": self.cents}


class Quoting(BaseModel):
    card: str = Field(repr=False)
    cents: int = 0

    @field_validator("card")
    @classmethod
    def check(cls, card):
        raise ValueError(f"{card} has expired")


@dataclass
class Plain:
    cents: int
    card: str = field(repr=False)


class Order(BaseModel):
    payments: list[Plain]


INVALID = [
    *((cls, {"card": CARD}) for cls in (NotInRepr, Excluded, Serialized, SerializedWhole, Plain)),
    (NotInRepr, {"card": CARD, "cents": 1}),
    (Excluded, {"crad": CARD}),
    (Quoting, {"card": CARD}),
    (Order, {"payments": [{"card": CARD}]}),
    (list[Excluded], {"card": CARD, "cents": 1}),
    (Plain | None, {"card": CARD}),
    (int, Excluded(card=CARD, cents=1)),
    (list[int], [Serialized(card=CARD, cents=1)]),
]


def taking(hint):
    def pay(payment):
        pass

    pay.__annotations__["payment"] = hint
    return flow(pay)


@pytest.mark.parametrize(("hint", "value"), INVALID)
async def test_neither_the_error_of_an_input_nor_its_causes_have_a_hidden_field(hint, value):
    async with Engine() as engine:
        with pytest.raises(FlowInputError) as raised:
            await engine.execute(taking(hint), value)
    assert CARD not in traceback_text(raised.value)
    assert not takes_secrets(taking(hint))


@pytest.mark.parametrize(("hint", "value"), INVALID[:-2])
async def test_a_failed_job_neither_logs_nor_stores_it_in_its_error(hint, value, caplog):
    caplog.set_level(logging.INFO)
    pay = taking(hint)
    async with DurableEngine(":memory:", [pay]) as engine:
        with pytest.raises(FlowInputError) as raised:
            await engine.execute("pay", value, id="job")
        stored = (await engine.describe("job")).info.error
    assert CARD not in "".join([*traceback.format_exception(raised.value), caplog.text, stored])
    assert CARD not in repr(masked_input(pay, value))


def test_the_validation_in_a_flows_own_code_is_masked_too():
    value = {"card": CARD}
    with pytest.raises(ValueError, match="cents") as raised:
        Excluded.model_validate(value)
    assert CARD not in traceback_text(raised.value)


async def test_an_error_still_quotes_a_field_that_is_not_hidden():
    async with Engine() as engine:
        with pytest.raises(FlowInputError, match="got 'many'"):
            await engine.execute(taking(Excluded), {"card": CARD, "cents": "many"})


async def test_operators_do_not_see_the_unvalidated_input_of_a_job():
    async with DurableEngine(":memory:", [taking(Excluded)]) as engine:
        connection = engine._jobs.connection
        await record_secret_flows(connection, engine._registry)
        data = encode_input(None, {"card": CARD}).data
        assert CARD not in repr(shown_input(data, "pay", await read_secret_flows(connection)))
