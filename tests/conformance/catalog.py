"""The calls that every way of running gets, each with what it gives on a plain engine.

A flow about inputs returns the `repr` of its arguments, which every format carries unchanged.
"""

import asyncio
import enum
import functools
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import InitVar, dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar

from pydantic import AfterValidator, BaseModel, Field, PrivateAttr, field_validator
from typing_extensions import TypeAliasType, TypedDict

from holon_actors import (
    Args,
    Flow,
    FlowExited,
    FlowInputError,
    FlowTimeout,
    NotFound,
    coerce_input,
    flow,
    flows,
    needs,
    register_error,
    resource,
)
from holon_actors.flows.inputs import NO_INPUT

T = TypeVar("T")
NEW_FILE = "the path of a file that does not exist yet"


@dataclass(frozen=True)
class Call:
    """`gives` is the result, the list of a generator's items, or the class of the error."""

    flow: Flow[Any, Any]
    input: Any
    gives: Any


# --- signatures ---


@flow
def one(value: int) -> str:
    return repr(value)


@flow
def several(width: int, height: int = 1) -> str:
    return repr((width, height))


@flow
def nothing() -> str:
    return "called"


@flow
def optional(days: int | None = 30) -> str:
    return repr(days)


@flow
def required(days: int | None) -> str:
    return repr(days)


@flow
async def purge(ids: list[int], *, force: bool = False) -> str:
    return repr((ids, force))


@flow
def named_only(*, left: int, right: int = 2) -> str:
    return repr((left, right))


@flow
def positional_only(left: int, right: int = 2, /) -> str:
    return repr((left, right))


@flow
def variadic(*numbers: int) -> str:
    return repr(numbers)


@flow
def keywords(first: int, second: int = 0, **others: int) -> str:
    return repr((first, second, others))


@flow
def reserved(self: int, timeout: int, flow: int) -> str:
    return repr((self, timeout, flow))


@flow
def unhinted(value):
    return repr(value)


SIGNATURES = {
    "one parameter": Call(one, 7, "7"),
    "a string for an integer": Call(one, "7", "7"),
    "a boolean for an integer": Call(one, True, "1"),
    "a list for several parameters": Call(several, [3, 4], "(3, 4)"),
    "a dict for several parameters": Call(several, {"width": 3}, "(3, 1)"),
    "one value for several parameters": Call(several, 3, "(3, 1)"),
    "no parameter": Call(nothing, NO_INPUT, "called"),
    "no input for a default": Call(optional, NO_INPUT, "30"),
    "None for a default": Call(optional, None, "None"),
    "zero for a default": Call(optional, 0, "0"),
    "no input for a required parameter": Call(required, NO_INPUT, "None"),
    "a list for one parameter": Call(purge, [1, 2], "([1, 2], False)"),
    "an empty list": Call(purge, [], "([], False)"),
    "a keyword-only parameter": Call(named_only, 1, "(1, 2)"),
    "a dict that names the only parameter": Call(one, {"value": 1}, FlowInputError),
    "positional-only parameters": Call(positional_only, [1, 3], "(1, 3)"),
    "*args": Call(variadic, [1, "2"], "(1, 2)"),
    "**kwargs": Call(keywords, {"first": 1, "third": "3"}, "(1, 0, {'third': 3})"),
    "names that Holon uses": Call(reserved, {"self": 1, "timeout": 2, "flow": 3}, "(1, 2, 3)"),
    "no hints": Call(unhinted, {"a": [1, None]}, "{'a': [1, None]}"),
    "empty Args": Call(optional, Args(), "30"),
    "Args with None": Call(optional, Args(None), "None"),
    "Args with a keyword": Call(several, Args("3", height=4), "(3, 4)"),
    "Args with a setting": Call(purge, Args([1], force=True), "([1], True)"),
    "Args with names that Holon uses": Call(reserved, Args(self=1, timeout=2, flow=3), "(1, 2, 3)"),
    "an invalid value": Call(one, "seven", FlowInputError),
    "None for an integer": Call(one, None, FlowInputError),
    "a missing argument": Call(several, {"height": 2}, FlowInputError),
    "an unknown argument": Call(several, {"width": 2, "depth": 2}, FlowInputError),
    "Args that are not unpacked": Call(several, Args([3, 4]), FlowInputError),
    "too many Args": Call(one, Args(1, 2), FlowInputError),
}

# --- hints ---


class Size(enum.Enum):
    SMALL = "s"
    LARGE = "l"


class Point(NamedTuple):
    x: int
    y: int = 0


class Options(TypedDict):
    depth: int


@dataclass
class Item:
    name: str
    count: int = 1


@dataclass
class Gift(Item):
    """No hint names it."""

    wrapping: str = "red"


class Patch(BaseModel):
    name: str | None = "unnamed"
    age: int | None = None


class Page(BaseModel, Generic[T]):
    items: list[T]


class Aliased(BaseModel):
    user_name: str = Field(alias="userName")


Items = TypeAliasType("Items", list[Item])


@resource
def database() -> Iterator[str]:
    yield "connection"


@flow
def scalars(day: date, price: Decimal, size: Size, mode: Literal["a", "b"] = "a") -> str:
    return repr((day, price, size.name, mode))


@flow
def containers(pair: tuple[int, str], tags: set[int], point: Point, options: Options) -> str:
    return repr((pair, tags, point, options))


@flow
def item(item: Item) -> str:
    return repr(item)


@flow
def patch(changes: Patch) -> str:
    return repr(changes.model_dump(exclude_unset=True))


@flow
def page(page: Page[Item]) -> str:
    return repr(page.items)


@flow
def aliased(user: Aliased) -> str:
    return user.user_name


@flow
def type_alias(items: Items) -> str:
    return repr(items)


@flow
def quoted(items: "list[Item]") -> "str":
    return repr(items)


@flow
def union(value: int | str) -> str:
    return repr(value)


@flow
def positive(count: Annotated[int, Field(gt=0)]) -> str:
    return repr(count)


@flow
def needs_by_default(key: int, db: str = needs(database)) -> str:
    return repr((key, db))


@flow
def needs_by_hint(db: Annotated[str, needs(database)], key: int) -> str:
    return repr((key, db))


TEA = "Item(name='tea', count=1)"
HINTS = {
    "dates, decimals and enums": Call(
        scalars,
        {"day": "2030-01-02", "price": "1.50", "size": "l"},
        "(datetime.date(2030, 1, 2), Decimal('1.50'), 'LARGE', 'a')",
    ),
    "instances of dates, decimals and enums": Call(
        scalars,
        (date(2030, 1, 2), Decimal("1.50"), Size.SMALL),
        "(datetime.date(2030, 1, 2), Decimal('1.50'), 'SMALL', 'a')",
    ),
    "containers": Call(
        containers,
        [[1, "a"], [2], [3, 4], {"depth": "5"}],
        "((1, 'a'), {2}, Point(x=3, y=4), {'depth': 5})",
    ),
    "a dict for a dataclass": Call(item, {"name": "tea"}, TEA),
    "a dataclass": Call(item, Item("tea"), TEA),
    "a subclass that no hint names": Call(
        item, Gift("tea"), "Gift(name='tea', count=1, wrapping='red')"
    ),
    "a dict with unset fields": Call(patch, {"age": 3}, "{'age': 3}"),
    "a model with unset fields": Call(patch, Patch(name=None), "{'name': None}"),
    "a generic model": Call(page, Page[Item](items=[Item("tea")]), f"[{TEA}]"),
    "the alias of a field": Call(aliased, {"userName": "ada"}, "ada"),
    "a model with an alias": Call(aliased, Aliased(userName="ada"), "ada"),
    "a type alias": Call(type_alias, [{"name": "tea"}], f"[{TEA}]"),
    "instances for a type alias": Call(type_alias, [Item("tea")], f"[{TEA}]"),
    "a quoted hint": Call(quoted, [{"name": "tea"}], f"[{TEA}]"),
    "digits for a union": Call(union, "7", "'7'"),
    "an integer for a union": Call(union, 7, "7"),
    "a constraint that holds": Call(positive, 1, "1"),
    "a constraint that fails": Call(positive, 0, FlowInputError),
    "an invalid field": Call(item, {"name": "tea", "count": "many"}, FlowInputError),
    "a resource as a default": Call(needs_by_default, 1, "(1, 'connection')"),
    "a resource in a hint": Call(needs_by_hint, 1, "(1, 'connection')"),
    "Args beside a resource": Call(needs_by_hint, Args(1), "(1, 'connection')"),
    "Args for a resource": Call(needs_by_default, Args(1, db="mine"), FlowInputError),
}

# --- validators that are not idempotent ---


class Price(BaseModel):
    cents: int
    _label: str = PrivateAttr("")

    @field_validator("cents")
    @classmethod
    def add_fee(cls, cents: int) -> int:
        return cents + 50

    def model_post_init(self, _: Any) -> None:
        self._label = f"{self.cents} cents"


@dataclass
class Invoice:
    cents: int

    def __post_init__(self) -> None:
        self.net = self.cents
        self.cents += 50


@dataclass
class Login:
    user: str
    password: InitVar[str]

    def __post_init__(self, password: str) -> None:
        self.strength = len(password)


@dataclass(slots=True)
class Scaled:
    size: int
    factor: InitVar[int] = 1
    total: int = field(init=False)

    def __post_init__(self, factor: int) -> None:
        self.total = self.size * factor


@dataclass
class Basket:
    items: list[Item]

    def __post_init__(self) -> None:
        for each in self.items:
            each.count += 1


@flow
def basket(basket: Basket) -> int:
    return basket.items[0].count


@flow
def fee(cents: Annotated[int, AfterValidator(lambda cents: cents + 50)]) -> int:
    return cents


@flow
def price(price: Price) -> str:
    return repr((price.cents, price._label))


@flow
def invoice(invoice: Invoice) -> str:
    return repr((invoice.cents, invoice.net))


@flow
def login(login: Login) -> int:
    return login.strength


@flow
def scaled(scaled: Scaled) -> int:
    return scaled.total


VALIDATORS = {
    "a validator of a parameter": Call(fee, 100, 150),
    "a validator of a parameter in Args": Call(fee, Args(cents=100), 150),
    "a validator of a field": Call(price, {"cents": 100}, "(150, '150 cents')"),
    "a validated model": Call(price, Price(cents=100), "(150, '150 cents')"),
    "__post_init__": Call(invoice, {"cents": 100}, "(150, 100)"),
    "an instance after __post_init__": Call(invoice, Invoice(100), "(150, 100)"),
    "__post_init__ that changes an item": Call(basket, {"items": [{"name": "tea"}]}, 2),
    "a required InitVar": Call(login, {"user": "ada", "password": "four"}, 4),
    "an instance with a required InitVar": Call(login, Login("ada", "four"), 4),
    "an optional InitVar": Call(scaled, {"size": 2, "factor": 3}, 6),
}

# --- kinds of callables ---


def logged(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


@dataclass
class Multiplier:
    factor: int

    def __call__(self, value: int) -> int:
        return value * self.factor

    async def apply(self, value: int) -> int:
        return value * self.factor


def multiply(factor: int, value: int) -> int:
    return value * factor


@flow
@logged
def decorated(value: int) -> int:
    return value * 2


callable_object = flow(Multiplier(2), name="callable_object")
method = flow(Multiplier(2).apply, name="method")
partial = flow(functools.partial(multiply, 2), name="partial")
pipe = flow(several | unhinted, name="pipe")
optional_pipe = flow(optional | unhinted, name="optional_pipe")
mapped = flow(flows.map(one), name="mapped")
branches = flow(flows.parallel(text=one, double=decorated), name="branches")

CALLABLES = {
    "a decorated function": Call(decorated, "4", 8),
    "a callable object": Call(callable_object, "4", 8),
    "a method": Call(method, "4", 8),
    "a partial": Call(partial, "4", 8),
    "a pipe": Call(pipe, ["3", 4], "'(3, 4)'"),
    "Args for a pipe": Call(pipe, Args(3, height=4), "'(3, 4)'"),
    "no input for a pipe": Call(optional_pipe, NO_INPUT, "'30'"),
    "a tuple for a map": Call(mapped, ("1", 2), ["1", "2"]),
    "an invalid item for a map": Call(mapped, [1, "two"], FlowInputError),
    "branches": Call(branches, 4, {"text": "4", "double": 8}),
}

# --- results ---


def returning(name: str, hint: Any, value: Any) -> Call:
    def function() -> Any:
        return value

    function.__annotations__["return"] = hint
    function.__name__ = function.__qualname__ = name
    globals()[name] = flow(function)  # where worker processes and commands find it
    return Call(globals()[name], NO_INPUT, value)


RESULTS = {
    "the result None": returning("gives_none", None, None),
    "None for an optional result": returning("gives_optional", int | None, None),
    "an empty result": returning("gives_empty", list[int], []),
    "a large integer": returning("gives_large", int, 2**62 + 1),
    "a whole float": returning("gives_float", float, 2.0),
    "a tuple": returning("gives_tuple", tuple[int, str], (1, "a")),
    "a set": returning("gives_set", set[int], {1}),
    "integer keys": returning("gives_keys", dict[int, str], {1: "a"}),
    "a time": returning("gives_time", datetime, datetime(2030, 1, 2, tzinfo=UTC)),
    "a duration": returning("gives_duration", timedelta, timedelta(seconds=90)),
    "a decimal": returning("gives_decimal", Decimal, Decimal("1.50")),
    "an enum": returning("gives_enum", Size, Size.LARGE),
    "plain data without a hint": returning("gives_any", Any, {"a": [1, 2.5, None, True]}),
    "dataclasses as a result": returning("gives_items", Items, [Item("tea")]),
    "a result of a subclass": returning("gives_gift", Item, Gift("tea")),
    "a result with unset fields": returning("gives_patch", Patch, Patch(age=3)),
    "a validated result": returning("gives_price", Price, Price(cents=100)),
    "a result after __post_init__": returning("gives_invoice", Invoice, Invoice(100)),
    "a result with a required InitVar": returning("gives_login", Login, Login("ada", "four")),
}

# --- generators ---


@flow
def count(up_to: int = 2) -> Iterator[int]:
    yield from range(abs(up_to))
    if up_to < 0:
        raise KeyError("negative")


@flow
async def async_items(name: str) -> AsyncIterator[Item]:
    yield Item(name)


@flow
@logged
def decorated_count(up_to: int) -> Iterator[int]:
    yield from range(up_to)


GENERATORS = {
    "a generator": Call(count, "3", [0, 1, 2]),
    "no input for a generator": Call(count, NO_INPUT, [0, 1]),
    "Args for a generator": Call(count, Args(up_to=1), [0]),
    "a generator without items": Call(count, 0, []),
    "an async generator": Call(async_items, "tea", [Item("tea")]),
    "a decorated generator": Call(decorated_count, 2, [0, 1]),
    "a generator that fails": Call(count, -2, KeyError),
    "an invalid input for a generator": Call(count, "many", FlowInputError),
}

# --- errors ---


@register_error
class OutOfStock(Exception):
    def __init__(self, name: str, *, left: int) -> None:
        super().__init__(f"no more {name}")
        self.left = left


class Unregistered(LookupError):
    pass


@flow
def fail(how: str) -> str:
    if how == "decoding":
        b"\xff".decode()
    if how == "cause":
        raise ValueError("no price") from KeyError("tea")
    raise {
        "built-in": KeyError("tea"),
        "file": FileNotFoundError(2, "No such file", "tea.txt"),
        "registered": OutOfStock("tea", left=3),
        "unregistered": Unregistered("tea"),
        "group": ExceptionGroup("two", [KeyError("tea"), ExceptionGroup("one", [OSError("x")])]),
        "rejection": NotFound("no tea"),
        "timeout": TimeoutError("of a library"),
        "stop": StopIteration("empty"),
    }[how]


@flow
async def cancelled_inside() -> str:
    task = asyncio.create_task(asyncio.Event().wait())
    task.cancel()
    return repr(await task)


@flow
def checks_inside(text: str) -> str:
    return repr(coerce_input(one, text))


later_stage = flow(one | reserved, name="later_stage")
checked = flow(one | flows.validate(str.isalpha, "letters only"), name="checked")

ERRORS = {
    "a built-in error": Call(fail, "built-in", KeyError),
    "an error about a file": Call(fail, "file", FileNotFoundError),
    "an error with five arguments": Call(fail, "decoding", UnicodeDecodeError),
    "a registered error": Call(fail, "registered", OutOfStock),
    "an unregistered error": Call(fail, "unregistered", Unregistered),
    "an error with a cause": Call(fail, "cause", ValueError),
    "a group of errors": Call(fail, "group", ExceptionGroup),
    "a rejection": Call(fail, "rejection", NotFound),
    "a flow's own TimeoutError": Call(fail, "timeout", TimeoutError),
    "StopIteration": Call(fail, "stop", RuntimeError),
    "a flow's own CancelledError": Call(cancelled_inside, NO_INPUT, FlowExited),
    "an input error inside a flow": Call(checks_inside, "seven", FlowInputError),
    "an input error of a later stage": Call(later_stage, 1, FlowInputError),
    "a check that fails": Call(checked, 1, FlowInputError),
}

# --- settings ---


def attempt(path: str, error: Exception, failures: int) -> int:
    with Path(path).open("a") as file:
        file.write(".")
        attempts = file.tell()
    if attempts <= failures:
        raise error
    return attempts


@flow(retries=1)
def retried(path: str) -> int:
    return attempt(path, ConnectionError("lost"), 1)


@flow(retries=1)
def exhausted(path: str) -> int:
    return attempt(path, ConnectionError("lost"), 2)


@flow(retries=1, retry_on=ConnectionError)
def not_covered(path: str) -> int:
    return attempt(path, KeyError("tea"), 1)


@flow
def not_retried(path: str) -> int:
    return attempt(path, ConnectionError("lost"), 1)


@flow(retries=1, timeout=60)
def with_options(days: int = 30, *, force: bool = False) -> str:
    return repr((days, force))


@flow(timeout=0.01)
async def stuck() -> str:
    return repr(await asyncio.Event().wait())


def name_of_error(error: Exception) -> str:
    return type(error).__name__


@flow(on_error=name_of_error)
def handled(key: int = 0) -> str:
    raise KeyError(key)


SETTINGS = {
    "a retry": Call(retried, NEW_FILE, 2),
    "no retry left": Call(exhausted, NEW_FILE, ConnectionError),
    "an error that retry_on does not cover": Call(not_covered, NEW_FILE, KeyError),
    "no retries": Call(not_retried, NEW_FILE, ConnectionError),
    "no input with retries": Call(with_options, NO_INPUT, "(30, False)"),
    "Args with retries": Call(with_options, Args(force=True), "(30, True)"),
    "a timeout": Call(stuck, NO_INPUT, FlowTimeout),
    "on_error": Call(handled, NO_INPUT, "KeyError"),
    "an invalid input with on_error": Call(handled, "seven", FlowInputError),
}

CALLS = SIGNATURES | HINTS | VALIDATORS | CALLABLES | RESULTS | GENERATORS | ERRORS | SETTINGS
FLOWS = list({call.flow.meta.name: call.flow for call in CALLS.values()}.values())
