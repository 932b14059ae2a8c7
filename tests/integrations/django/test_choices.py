"""A member of Django's choices is sent and stored as its value, unless its class is allowed."""

from __future__ import annotations

import pytest

from holon_actors.distributed.packed import pack, unpack
from holon_actors.persistence.codec import values

models = pytest.importorskip("django.db.models")


class Status(models.TextChoices):
    PAID = "paid"


class Stars(models.IntegerChoices):
    FIVE = 5


class Plan(models.TextChoices):
    FREE = "free"


@pytest.mark.parametrize(
    "copied",
    [
        lambda value: values.load(values.dump(value)),
        lambda value: unpack(pack(value), at_worker=True),
        lambda value: unpack(pack(value, any_class=True), at_worker=True),
    ],
    ids=["stored", "sent", "sent by name"],
)
def test_a_choice_arrives_as_its_value_unless_a_hint_names_its_class(copied) -> None:
    values.allow_type(Plan)
    back = copied({Status.PAID: [Stars.FIVE, Plan.FREE]})
    assert repr(back) == repr({"paid": [5, Plan.FREE]})
    assert type(copied(Status.PAID)) is str
