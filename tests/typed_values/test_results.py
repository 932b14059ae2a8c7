"""The declared type of a result decides its fields; other values keep their forms."""

import json
import math
import sqlite3
from collections import UserList, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Annotated, Any, Literal, NotRequired

import numpy as np
import pytest
from numpy.typing import NDArray
from pydantic import (
    AliasPath,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    RootModel,
    SecretStr,
    computed_field,
)
from typing_extensions import TypedDict

from holon_actors import Engine, FlowInputError, coerce_input, flow, flows
from holon_actors.errors import ResultNotJson
from holon_actors.flows.signatures.result_type import result_encoder, result_hint
from holon_actors.typed_values.result_encoder import ResultEncoder

NOON = datetime(2024, 2, 29, 12, tzinfo=UTC)
ROW = {"name": "Ada", "password": "secret"}
ADA = {"name": "Ada"}


class User(BaseModel):
    name: str


class Account(User):
    password: str


class Stored:
    """Has its fields as properties, like an object of a database library."""

    name = property(lambda _: "Ada")
    password = property(lambda _: "secret")


def sent(hint: Any, value: Any) -> Any:
    """Return the JSON of a result, which both methods of the encoder agree on."""
    encoder = ResultEncoder(hint)
    found = json.loads(encoder.json(value))
    assert encoder.values(value) == found
    return found


# --- forms ---


@pytest.mark.parametrize(
    ("hint", "value", "text"),
    [
        (timedelta, timedelta(minutes=1.5), "90.0"),
        (datetime, NOON, '"2024-02-29T12:00:00+00:00"'),
        (bytes, b"hi", r'"\u0061Gk="'),
        (set[int], {30, 1, 200, 8}, "[1,8,30,200]"),
        (frozenset[str], frozenset("cab"), '["a","b","c"]'),
        (float, math.nan, "null"),
        (list[float], [math.inf, 1.5], "[null,1.5]"),
        (Any, [timedelta(seconds=1), b"hi", math.nan], r'[1.0,"\u0061Gk=",null]'),
    ],
)
def test_a_value_outside_of_models_has_one_form_wherever_it_is(
    hint: Any, value: Any, text: str
) -> None:
    @dataclass
    class Holder:
        it: hint

    for declared, result, expected in [
        (hint, value, text),
        (Any, value, text),
        (Holder, Holder(value), f'{{"it":{text}}}'),
        (Holder, {"it": value, "more": 1}, f'{{"it":{text}}}'),
        (tuple[User, hint], (ROW, value), f'[{{"name":"Ada"}},{text}]'),
    ]:
        assert ResultEncoder(declared).json(result).decode().replace(" ", "") == expected


def test_a_value_in_a_model_has_the_form_that_pydantic_gives_it() -> None:
    class Visit(BaseModel):
        at: datetime
        took: timedelta

    given: Any = {"at": NOON, "took": timedelta(seconds=5)}
    expected = {"at": "2024-02-29T12:00:00Z", "took": "PT5S"}
    assert sent(Visit, Visit(**given)) == sent(Visit, given) == expected


@pytest.mark.parametrize("hint", [list[float], Sequence[float], deque[float]])
@pytest.mark.parametrize("container", [list, tuple, deque])
def test_values_keep_the_numbers_that_json_lacks(hint: Any, container: Any) -> None:
    assert ResultEncoder(hint).values(container([math.inf])) == [math.inf]


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (User, "text"),
        (User, None),
        (list[User], [1, None]),
        (User, []),
        (list[User], {}),
        (int, [1, timedelta(seconds=2)]),
        (dict, User(name="Ada")),
        (dict[str, Any], {"a": [ROW]}),
        (list, [ROW]),
        (list[str] | list[dict[str, str]], [ROW]),
        (User | dict, {"error": "none"}),
        (object, ROW),
        (int, "text"),
    ],
)
def test_a_result_that_shows_no_undeclared_field_keeps_its_own_form(hint: Any, value: Any) -> None:
    assert sent(hint, value) == sent(Any, value)


class Team(BaseModel):
    lead: str
    members: list[User] = []


ACCOUNT = Account(**ROW)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (User, {"error": "none"}),
        (User, (ACCOUNT, True)),
        (User, ("Ada", "secret")),
        (User, [ACCOUNT, True]),
        (User | None, {"user": ACCOUNT}),
        (User | Account, {"error": NOON}),
        (list[User], {"items": [ACCOUNT], "total": 1}),
        (list[User], [(ACCOUNT, 3)]),
        (dict[str, User], {"page": {"first": ACCOUNT}}),
        (dict[str, User], [ACCOUNT]),
        (TypedDict("Named", {"name": str}), {"user": ACCOUNT}),
        (tuple[User, bool], (ACCOUNT, True, ACCOUNT)),
        (Team, {"lead": ACCOUNT}),
        (Team, Team.model_construct(lead=ACCOUNT)),
        (Team, {"lead": "Ada", "members": {"first": ACCOUNT}}),
        (bool, ACCOUNT),
        (type(None), ROW),
        (str | None, ROW),
        (list[str], ["Ada", ACCOUNT]),
        (list[float], [ROW]),
        (dict[str, int], {"a": ROW}),
    ],
)
def test_a_result_that_contradicts_its_type_is_not_sent(hint: Any, value: Any) -> None:
    encoder = ResultEncoder(hint)
    for encode in encoder.json, encoder.values:
        with pytest.raises(ResultNotJson, match="contradicts the return hint") as raised:
            encode(value)
        assert "secret" not in str(raised.value)


def test_a_serializer_of_the_user_may_take_any_value() -> None:
    class Post(BaseModel):
        author: Annotated[str, PlainSerializer(lambda user: user.name)]

    assert sent(Post, {"author": ACCOUNT}) == {"author": "Ada"}


def rows_of(names: list[str]) -> list[dict[str, str]]:
    return [{"name": name} for name in names]


def row_of(name: str) -> dict[str, str]:
    return {"name": name}


def each_name(name: str) -> Iterator[str]:
    yield name


def upper(name: str) -> str:
    return name.upper()


def add_row(rows: dict[str, Any], row: dict[str, str]) -> dict[str, Any]:
    return rows | row


@pytest.mark.parametrize(
    "composition",
    [
        flows.batch(rows_of, 1, 0.001),
        flows.memoize(row_of),
        flows.retry(row_of).result(),
        flow(row_of) | flows.tap(str),
        flow(upper) | flows.when(bool, row_of),
        flow(upper) | flows.when(str.islower, row_of),
        flow(each_name) | flows.map(row_of),
        flow(each_name) | flows.map(row_of) | flows.filter(bool),
        flow(list) | rows_of | flows.reduce(add_row, {}),
        flow(row_of) | flows.map(upper),
        flows.parallel([upper, row_of]),
        flows.parallel(a=upper, b=row_of),
        flows.race([row_of, row_of]),
        flows.repeat(row_of, 1),
    ],
    ids=repr,
)
async def test_no_combinator_makes_a_right_result_contradict_its_type(composition: Any) -> None:
    async with Engine() as engine:
        result = await engine.submit(composition, "Ada")
    assert result_encoder(composition).values(result) == sent(Any, result)


def test_a_stream_without_a_type_of_its_items_may_yield_anything() -> None:
    def answer() -> str | Iterator[Any]:
        yield ROW

    assert result_encoder(flow(answer)).values(ROW) == ROW


def test_a_result_without_a_json_form_is_refused() -> None:
    with pytest.raises(ResultNotJson, match="object cannot be serialized"):
        ResultEncoder(User).json({"name": object()})


# --- fields ---


@pytest.mark.parametrize("value", [ROW, Account(**ROW), SimpleNamespace(**ROW), Stored()])
def test_only_declared_fields_leave_in_any_container(value: Any) -> None:
    assert sent(User, value) == sent(User | None, value) == sent(User | int, value) == ADA
    for hint in (list[User], Sequence[User], Collection[User], Iterable[User], tuple[User, ...]):
        for container in (list, tuple, deque, UserList):
            assert sent(hint, container([value])) == [ADA]
    for hint in (dict[str, User], defaultdict[str, User]):
        assert sent(hint, {"key": value}) == {"key": ADA}


def test_a_row_of_sqlite_gives_its_declared_columns() -> None:
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        rows = database.execute("select 'Ada' as name, 'secret' as password").fetchall()
    assert sent(User, rows[0]) == ADA
    assert sent(list[User], rows) == [ADA]


def test_text_for_a_secret_field_of_a_model_is_hidden() -> None:
    class Login(BaseModel):
        password: SecretStr

    assert sent(Login, ROW) == {"password": "**********"}


def test_a_field_is_found_along_the_path_of_its_alias() -> None:
    class First(BaseModel):
        name: str = Field(validation_alias=AliasPath("users", 0, "name"))

    assert sent(First, {"users": [ROW]}) == sent(First, ROW) == ADA


def test_a_field_keeps_its_value_if_its_name_is_the_alias_of_another() -> None:
    class Crossed(BaseModel):
        a: int = Field(alias="b")
        b: int = Field(alias="a")
        users: Sequence[User] = ()  # a tuple is fitted

    assert sent(Crossed, Crossed(a=1, b=2)) == {"a": 1, "b": 2, "users": []}


def test_none_for_an_optional_root_model_is_not_its_root() -> None:
    assert sent(tuple[User, RootModel[SecretStr] | None], (ROW, None)) == [ADA, None]


def test_a_computed_field_has_only_the_fields_of_its_type() -> None:
    class Post(BaseModel):
        @computed_field  # type: ignore[prop-decorator]
        @property
        def author(self) -> User:
            return ROW  # type: ignore[return-value]

    assert sent(Post, Post()) == {"author": ADA}


def test_a_member_of_a_union_is_chosen_by_its_tag() -> None:
    class Cat(BaseModel):
        kind: Literal["cat"]
        lives: int

    class Dog(BaseModel):
        kind: Literal["dog"]

    for hint in (Cat | Dog, Annotated[Cat | Dog, Field(discriminator="kind")]):
        assert sent(hint, {"kind": "dog", "lives": 1}) == {"kind": "dog"}


def test_an_excluded_field_stays_in_a_member_of_a_union_that_fits_in_part() -> None:
    @dataclass
    class Login:
        age: int
        password: Annotated[str, Field(exclude=True)]

    assert sent(Login | int, {"age": "unknown", "password": "secret"}) == {"age": "unknown"}


def test_a_model_that_allows_further_fields_sends_them() -> None:
    class Open(User):
        model_config = ConfigDict(extra="allow")

    assert sent(Open, ROW) == sent(Open, Open(**ROW)) == ROW
    assert sent(User, Open(**ROW)) == ADA


def test_a_typed_dict_with_a_class_that_pydantic_lacks_has_only_its_keys() -> None:
    class Scored(TypedDict):
        name: str
        scores: NotRequired[np.ndarray]  # type: ignore[type-arg]

    assert sent(Scored, ROW | {"scores": np.arange(2)}) == ADA | {"scores": [0, 1]}


# --- compositions ---


@flow
def user(number: int) -> User:
    if number < 0:
        raise ValueError(number)
    return Account(**ROW)


@flow
def row(number: Any) -> User:
    return ROW  # type: ignore[return-value]


@flow
def rows(numbers: list[int]) -> list[User]:
    return [ROW for _ in numbers]  # type: ignore[misc]


def fails(number: int) -> int:
    raise ValueError(number)


def yes(_: Any) -> bool:
    return True


COMPOSITIONS: dict[str, tuple[Any, Any, Any]] = {
    "tap": (user | flows.tap(yes), 1, ADA),
    "validate": (row | flows.validate(yes, "no"), 1, ADA),
    "identity": (row | flows.identity, 1, ADA),
    "filter": (rows | flows.filter(yes), [1], [ADA]),
    "map": (flows.map(row | flows.tap(yes)), [1], [ADA]),
    "map of tap": (rows | flows.map(flows.tap(yes)), [1], [ADA]),
    "parallel": (flows.parallel([user, row]), 1, [ADA, ADA]),
    "named parallel": (flows.parallel(a=user, b=row), 1, {"a": ADA, "b": ADA}),
    "parallel with the input": (row | flows.parallel([flows.identity, yes]), 1, [ADA, True]),
    "split": (flows.split(lambda each: [each, each], [user, row]), 1, [ADA, ADA]),
    "when": (flows.when(yes, row, user), 1, ADA),
    "when without otherwise": (flows.when(yes, user), 1, ADA),
    "race": (flows.race([user, row]), 1, ADA),
    "fallback": (flows.fallback(user, row), -1, ADA),
    "on_error": (flow(fails, on_error=row), 1, ADA),
    "maybe": (flows.maybe(row), 1, ADA),
    "result": (flows.result(row), 1, {"value": ADA}),
    "result of an error": (flows.result(user), -1, {"error": "ValueError: -1"}),
    "batch": (flows.batch(rows, 1, 0.01), 1, ADA),
    "retry and timeout": (flows.timeout(flows.retry(row, 2), 30), 1, ADA),
    "memoize": (flows.memoize(row), 1, ADA),
    "repeat": (flows.repeat(row, 2), 1, ADA),
}


@pytest.mark.parametrize("name", COMPOSITIONS)
async def test_a_composition_sends_only_the_fields_that_its_parts_declare(name: str) -> None:
    composed, given, expected = COMPOSITIONS[name]
    result = composed(given)
    result = await result if hasattr(result, "__await__") else result
    assert json.loads(result_encoder(composed).json(result)) == expected


def test_the_type_of_a_generator_is_that_of_its_items() -> None:
    def users() -> Iterator[User]:
        yield Account(**ROW)

    assert result_hint(flow(users)) is User


def test_a_last_stage_without_a_type_declares_nothing() -> None:
    assert result_hint(user | (lambda each: each)) is Any


# --- arrays and tables ---


def test_a_table_and_a_series_keep_their_labels() -> None:
    pandas = pytest.importorskip("pandas")
    table = pandas.DataFrame({"town": ["a", "b"], "size": [1.5, math.nan]})
    expected = [{"town": "a", "size": 1.5}, {"town": "b", "size": None}]
    for hint in (Any, pandas.DataFrame):
        assert sent(hint, table) == sent(hint, table.set_index("town")) == expected
    assert sent(pandas.Series, table.set_index("town")["size"]) == {"a": 1.5, "b": None}
    assert sent(pandas.Series, table["town"]) == ["a", "b"]
    assert sent(Any, pandas.Series([1], index=[NOON])) == {NOON.isoformat(): 1}


def test_a_table_that_is_declared_as_a_list_has_only_the_declared_columns() -> None:
    pandas = pytest.importorskip("pandas")
    table = pandas.DataFrame([ROW])
    assert sent(list[User], table) == [ADA]
    assert sent(User, table.iloc[0]) == ADA


def test_labels_that_cannot_be_keys_give_an_error_that_says_what_to_return() -> None:
    pandas = pytest.importorskip("pandas")
    table = pandas.DataFrame({"a": [1, 1], "b": [2, 3]})
    for value in (
        table.set_index("a")["b"],
        table.groupby(["a", "b"]).size(),
        table.groupby("a").agg(["min", "max"]),
        table.set_index("a", drop=False),
    ):
        with pytest.raises(ResultNotJson, match=r"return .*reset_index"):
            ResultEncoder(Any).json(value)


def received(hint: Any, value: Any) -> Any:
    def same(it: Any) -> Any:
        return it

    same.__annotations__ = {"it": hint}
    return coerce_input(flow(same), value)


def test_an_array_parameter_gets_an_array_of_its_element_type() -> None:
    array = received(NDArray[np.float32], [[1, 2.5], [3, 4]])
    assert (array.dtype, array.shape) == (np.float32, (2, 2))
    assert sent(NDArray[np.float32], array) == [[1, 2.5], [3, 4]]
    assert received(np.ndarray, [1, 2]).tolist() == [1, 2]


def test_each_array_in_a_parameter_has_its_own_element_type() -> None:
    first, second = received(tuple[NDArray[np.uint8], NDArray[np.float32]], [[1], [2.5]])
    assert (first.dtype, second.dtype) == (np.uint8, np.float32)


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (NDArray[np.float32], [[1, 2], [3]], "same length"),
        (np.ndarray, [[1, 2], [3]], "same length"),
        (NDArray[np.float32], ["a"], "must be numbers"),
        (NDArray[np.float32], [1e300], "does not fit into float32"),
        (NDArray[np.uint8], [256], "does not fit into uint8"),
        (NDArray[np.int64], [1.5], "does not fit into int64"),
    ],
)
def test_a_list_that_is_no_such_array_is_refused(hint: Any, value: Any, reason: str) -> None:
    with pytest.raises(FlowInputError, match=reason):
        received(hint, value)


def test_a_table_parameter_takes_rows_or_columns() -> None:
    pandas = pytest.importorskip("pandas")
    for value in ([{"a": 1}, {"a": 2}], {"a": [1, 2]}):
        assert received(pandas.DataFrame, value)["a"].tolist() == [1, 2]
    with pytest.raises(FlowInputError, match="not a DataFrame"):
        received(pandas.DataFrame, {"a": [1, 2], "b": [1]})


def test_one_struct_in_place_of_a_list_or_the_reverse_has_only_the_declared_fields() -> None:
    class Public(BaseModel):
        name: str

    row = {"name": "a", "password": "secret"}
    assert ResultEncoder(list[Public] | None).values(row) == {"name": "a"}
    assert ResultEncoder(Public).values([row]) == [{"name": "a"}]
