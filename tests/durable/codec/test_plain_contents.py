"""The digest of an input that is submitted by name, which is mostly made without decoding."""

import pytest

from holon_actors import Args
from holon_actors.durable.codec import encode_input, value_digest, values
from tests.durable.codec.random_orders import DataLine, ModelLine, Order, Unit, random_order
from tests.support.soak import runs

FORMS = {
    "an object": lambda order: order,
    "a list": lambda order: order.lines,
    "data": lambda order: {"b": (order, 1.5), "a": None},
    "one argument": Args,
    "arguments": lambda order: Args(order, 2, rush=True),
}


@pytest.mark.parametrize("form", FORMS)
def test_the_digest_is_that_of_the_decoded_plain_form(form):
    for seed in range(runs(1000, quick=25)):
        encoded = encode_input(None, FORMS[form](random_order(f"{form} {seed}")))
        assert encoded.digests == [value_digest(values.load_plain(encoded.data))], seed


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("cls", [ModelLine, DataLine])
def test_a_usual_order_is_not_decoded(cls, form, monkeypatch):
    order = Order(number=1, lines=[cls(sku="a", detail=Unit.PIECE)] * 5)
    as_data = {"number": 1, "lines": [{"sku": "a", "price": "1", "detail": "piece"}] * 5}
    expected = encode_input(None, as_data["lines"] if form == "a list" else FORMS[form](as_data))
    monkeypatch.delattr(values, "decode")

    assert encode_input(None, FORMS[form](order)).digests == expected.digests
