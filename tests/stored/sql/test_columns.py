"""The fields of a state become the values of a row."""

import re
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, NewType

import pytest
from holon_transports.errors import CodecError
from pydantic import AwareDatetime, BaseModel, Field, SecretStr

from holon_actors import ConfigError, StoredActor
from holon_actors.stored.sql.column_types import find_type
from holon_actors.stored.sql.columns import Columns
from holon_actors.stored.states.class_codecs import make_codec
from tests.stored.sql.wallets import make_wallet


def make_columns(cls, kept=None):
    return Columns(make_codec(cls), cls._holon_columns, kept)


@pytest.mark.parametrize(
    ("hint", "sql_type"),
    [
        (Annotated[int, "cents"] | None, "bigint"),
        (NewType("Mail", str), "text"),
        (Literal["open", "sold"] | None, "text"),
        (AwareDatetime, "timestamp with time zone"),
        (dict[str, list[float]], "jsonb"),
        *[(hint, None) for hint in (Any, bytes, int | str, list, list[Decimal], SecretStr)],
        (dict[tuple[int, int], str], None),
    ],
)
def test_a_hint_gives_the_type(hint, sql_type):
    assert find_type(hint) == sql_type


@dataclass
class Bid:
    user: str = ""


@pytest.mark.parametrize(
    ("columns", "text"),
    [
        (["missing"], "'missing' is no field of Purse"),
        (["bid"], "'bid' must be a string"),
        (["cents.real"], "no single dataclass or model"),
        (["key"], "'key' is reserved"),
        (["x" * 50], "has over 49 bytes"),
        (["bid.user", "bid_user"], "two of them have the name 'bid_user'"),
        (["cents"] * 61, "up to 60"),
        (["since"], "no time zone, so use datetime.now(UTC); change its default"),
    ],
)
def test_a_bad_column_has_a_clear_error(columns, text):
    fields = [(name, str, "") for name in ("key", "x" * 50, "bid_user")]
    fields += [("bid", Bid | None, None), ("since", datetime, datetime.min)]
    with pytest.raises(ConfigError, match=re.escape(text)):
        make_columns(make_wallet(columns, fields=fields))


def test_the_columns_are_a_list_of_names():
    with pytest.raises(ConfigError, match="a list of names of fields"):
        make_wallet("cents")


def test_an_enum_stands_for_its_value_at_any_place_in_json():
    size = Enum("Size", {"SMALL": "s", "LARGE": "l"})
    cls = make_wallet(["stock"], fields=[("stock", dict[size, list[set[size]]], dict)])
    state = cls._state_class(stock={size.SMALL: [{*size}]})
    assert make_columns(cls).encode("ada", state) == ('{"s": [["l", "s"]]}',)


def test_only_a_changed_member_of_an_enum_needs_a_comparison():
    def describe(**members):
        hint = list[Enum("Stage", members)]
        cls = make_wallet(["stages"], fields=[("stages", hint, list)])
        return make_columns(cls).declared["stages"]

    done = describe(NEW=1, PAID=2)
    assert not describe(NEW=1, PAID=2, HELD=3).may_differ_from(done)
    assert describe(NEW=1, HELD=2, PAID=3).may_differ_from(done)


class Hidden(BaseModel):
    mail: str | None = Field(None, exclude=True)


def test_a_hidden_field_reaches_no_table():
    class Named(StoredActor[Hidden], columns=["mail"]):
        pass

    class Wallet(StoredActor[Hidden]):
        pass

    with pytest.raises(ConfigError, match="hidden by exclude=True"):
        make_columns(Named)
    kept = make_columns(Wallet, make_columns(make_wallet(["mail"])).declared)
    assert (kept.types, list(kept.unusable)) == ((), ["mail"])


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (str, "secret\0", "a NUL"),
        (str, "secret\ud800", "half a surrogate pair"),
        (int, "secret", "it takes no str"),
        (int, -(2**63) - 1, "more than 64 bits"),
        (bool, "secret", "it takes no str"),
        (Decimal, Decimal("inf"), "infinite"),
        (list[str], ["secret\0"], "a NUL"),
        (list[str], "secret", "it takes no str"),
    ],
)
def test_the_error_for_a_value_that_does_not_fit_quotes_no_value(hint, value, reason):
    cls = make_wallet(["extra"], fields=[("extra", hint | None, None)])
    with pytest.raises(CodecError, match=f"the column extra .*{reason}") as raised:
        make_columns(cls).encode("ada", cls._state_class(extra=value))
    assert "secret" not in str(raised.value)
