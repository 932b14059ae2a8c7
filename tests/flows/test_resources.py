"""Resources: their declaration, and how a direct call opens and closes them."""

from __future__ import annotations

import asyncio
import sqlite3
import sys
import threading
from contextlib import closing, contextmanager
from contextvars import ContextVar

import pytest

from holon_actors import (
    ConfigError,
    FlowInputError,
    Rejected,
    ResourceError,
    coerce_input,
    flow,
    flows,
    needs,
    resource,
)
from holon_actors.flows.injection.opening import Instance
from holon_actors.flows.injection.resource_set import _Keeper

KINDS = ("function", "generator", "async function", "async generator")


def logged(log, name, kind="generator", scope="engine"):
    """Return a resource whose value is its name, and that writes its life to `log`."""

    def function():
        log.append(f"open {name}")
        return name

    def generator():
        try:
            yield function()
        finally:
            log.append(f"close {name}")

    async def async_function():
        return function()

    async def async_generator():
        try:
            yield function()
        finally:
            await asyncio.sleep(0)
            log.append(f"close {name}")

    made = dict(zip(KINDS, (function, generator, async_function, async_generator), strict=True))[
        kind
    ]
    made.__name__ = name
    return resource(made, scope=scope)


def life_of(name, kind):
    return [f"open {name}", f"close {name}"] if "generator" in kind else [f"open {name}"]


@pytest.mark.parametrize("kind", KINDS)
def test_a_sync_call_opens_each_kind_of_resource_and_closes_it_afterwards(kind):
    log = []
    model = logged(log, "model", kind)
    before = set(threading.enumerate())
    assert flow(lambda text, model=needs(model): f"{model} {text}")("a") == "model a"
    assert log == life_of("model", kind)
    assert set(threading.enumerate()) <= before


@pytest.mark.parametrize("scope", ["engine", "call"])
@pytest.mark.parametrize("kind", KINDS)
async def test_an_async_call_opens_each_kind_of_resource_and_closes_it_afterwards(kind, scope):
    log = []
    model = logged(log, "model", kind, scope)

    @flow
    async def embed(text, *, model=needs(model)):
        return f"{model} {text}"

    assert await embed("a") == "model a"
    assert log == life_of("model", kind)


def test_the_stages_of_a_direct_call_share_a_resource_unless_its_scope_is_the_call():
    log = []
    model, database = logged(log, "model"), logged(log, "database", scope="call")
    stage = flow(lambda value, model=needs(model), db=needs(database): value)
    assert (stage | flows.map(stage))([1, 2]) == [1, 2]
    assert log == ["open model", *["open database", "close database"] * 3, "close model"]


def test_a_flow_that_is_called_inside_another_shares_its_resources():
    log = []
    model = logged(log, "model")
    inner = flow(lambda value, model=needs(model): value)
    assert flow(lambda value, model=needs(model): inner(value))(1) == 1
    assert log == ["open model", "close model"]


def test_resources_close_before_those_that_they_need():
    log = []
    pool = logged(log, "pool")

    @resource
    def index(pool=needs(pool)):
        yield f"index on {pool}"
        log.append("close index")

    assert flow(lambda *, index=needs(index), pool=needs(pool): index)() == "index on pool"
    assert log == ["open pool", "close index", "close pool"]


def test_a_resource_that_is_passed_by_keyword_is_used_and_none_is_opened():
    log = []
    model = logged(log, "model")
    embed = flow(lambda text, model=needs(model): model)
    assert embed("a", model="mine") == "mine"
    assert log == []


def test_the_parameter_of_a_resource_is_no_input():
    model = logged([], "model")

    @flow
    def count(items: list[int], model: str = needs(model)) -> int:
        return len(items)

    @flow
    def area(width: int, model: str = needs(model), height: int = 1) -> int:
        return width * height

    assert count.apply([1, 2]) == 2  # one input, so the list is not unpacked
    assert area.apply([3, 4]) == area.apply({"width": 3, "height": 4}) == 12
    assert "model" not in str(area.input_schema()) + str(count.input_schema())
    with pytest.raises(FlowInputError, match="model"):
        area.apply(coerce_input(area, {"width": 3, "model": "mine"}))
    with pytest.raises(FlowInputError):
        area.apply([3, "mine", 4])


def test_a_transaction_is_committed_or_rolled_back_with_its_call(tmp_path):
    @resource(scope="call")
    def database():
        with closing(sqlite3.connect(tmp_path / "db")) as connection, connection:
            connection.execute("create table if not exists numbers (n)")
            yield connection

    @flow
    def insert(number, db=needs(database)):
        db.execute("insert into numbers values (?)", (number,))
        return 1 / number

    insert(1)
    with pytest.raises(ZeroDivisionError):
        insert(0)
    assert flow(lambda db=needs(database): [*db.execute("select n from numbers")])() == [(1,)]


def test_a_resource_cannot_swallow_the_error_of_its_flow():
    @resource(scope="call")
    def forgiving():
        try:
            yield
        except KeyError:
            pass

    with pytest.raises(KeyError):
        flow(lambda key, _=needs(forgiving): {}[key])("a")


def test_a_resource_can_translate_the_error_of_its_flow():
    @resource(scope="call")
    def translating():
        try:
            yield
        except KeyError as error:
            raise Rejected("no such row") from error

    with pytest.raises(Rejected, match="no such row"):
        flow(lambda key, _=needs(translating): {}[key])("a")


@pytest.mark.parametrize("scope", ["engine", "call"])
def test_the_resources_of_a_generator_last_until_its_stream_ends(scope):
    log = []
    cursor = logged(log, "cursor", scope=scope)

    @flow
    def rows(count, cursor=needs(cursor)):
        yield from range(count)

    assert list(rows(2)) == [0, 1]
    stream = (flow(int) | rows)("5")
    assert next(stream) == 0
    assert log[2:] == ["open cursor"]
    stream.close()
    assert log == ["open cursor", "close cursor"] * 2


def test_a_stage_that_fails_closes_the_resource_of_the_generator_that_it_reads():
    log = []
    cursor = logged(log, "cursor", scope="call")

    @flow
    def rows(count, cursor=needs(cursor)):
        yield from range(count)

    with pytest.raises(ZeroDivisionError) as caught:
        (rows | flows.map(lambda row: 1 / row))(5)
    assert (log, caught.type) == (["open cursor", "close cursor"], ZeroDivisionError)


def test_a_cache_keeps_the_results_of_an_override_apart():
    model = logged([], "model")
    cached = flow(lambda _, model=needs(model): model).memoize()
    assert cached(1) == "model"
    with model.override("fake"):
        assert cached(1) == cached(2) == "fake"
    assert cached(2) == "model"


def test_an_override_replaces_a_resource_and_those_that_are_built_on_it():
    log = []
    url = logged(log, "url")
    client = resource(lambda url=needs(url): f"client of {url}")
    fetch = flow(lambda client=needs(client): client)
    with url.override("fake"):
        with url.override("inner"):
            assert fetch() == "client of inner"
        assert fetch() == "client of fake"
    assert log == []
    assert fetch() == "client of url"


def fails_to_open():
    raise OSError("no such file")
    yield


def fails_to_close():
    yield
    raise OSError("disk full")


def never_yields():
    yield from ()


def yields_twice():
    yield
    yield


def exits_at_its_start():
    yield sys.exit("no API key")


def exits_at_its_end():
    yield
    sys.exit("not flushed")


def as_async(generator):
    async def made():
        for value in generator():
            yield value

    made.__name__ = generator.__name__
    return made


@pytest.mark.parametrize("scope", ["engine", "call"])
@pytest.mark.parametrize("wrap", [lambda generator: generator, as_async], ids=["sync", "async"])
@pytest.mark.parametrize(
    ("generator", "reason"),
    [
        (fails_to_open, "failed to open: OSError: no such file"),
        (fails_to_close, "failed to close: OSError: disk full"),
        (exits_at_its_start, "failed to open: SystemExit: no API key"),
        (exits_at_its_end, "failed to close: SystemExit: not flushed"),
        (never_yields, "without yielding"),
        (yields_twice, "more than once"),
    ],
)
async def test_a_faulty_resource_is_named_with_its_flow_and_the_others_are_closed(
    generator, reason, wrap, scope
):
    log = []
    sound, faulty = logged(log, "sound", scope=scope), resource(wrap(generator), scope=scope)

    @flow
    async def search(first=needs(sound), second=needs(faulty)):
        return 1

    with pytest.raises(ResourceError, match=reason) as caught:
        await search()
    assert (caught.value.flow, caught.value.resource) == ("search", generator.__name__)
    assert log == ["open sound", "close sound"]


@pytest.mark.parametrize("scope", ["engine", "call"])
def test_a_resource_can_reset_a_context_variable_that_it_has_set(scope):
    variable = ContextVar("variable")

    @resource(scope=scope)
    def tagged():
        token = variable.set("tag")
        yield variable.get()
        variable.reset(token)

    assert flow(lambda tag=needs(tagged): tag)() == "tag"


def test_a_sync_function_that_returns_a_coroutine_is_no_resource():
    pool = resource(lambda: asyncio.sleep(0))
    with pytest.raises(ResourceError, match="declare it `async def`"):
        flow(lambda pool=needs(pool): pool)()


def test_a_resource_cannot_need_one_that_ends_earlier():
    transaction = logged([], "transaction", scope="call")
    with pytest.raises(ConfigError, match=r"'<lambda>' lasts as long as an engine.*'transaction'"):
        resource(lambda db=needs(transaction): db)


def test_a_sync_function_cannot_need_an_async_resource_of_its_call():
    session = logged([], "session", "async generator", "call")
    with pytest.raises(ConfigError, match="async resource 'session'"):
        flow(lambda db=needs(session): db)
    with pytest.raises(ConfigError, match="async resource 'session'"):
        resource(lambda db=needs(session): db, scope="call")


def test_mistakes_in_a_declaration_say_what_to_write():
    model = logged([], "model")
    with pytest.raises(ConfigError, match=r"write needs\(model\)"):
        flow(lambda text, model=model: text)
    with pytest.raises(ConfigError, match="decorated with @resource"):
        needs(len)
    with pytest.raises(ConfigError, match="keyword-only"):
        flow(lambda model=needs(model), /: model)
    with pytest.raises(ConfigError, match="give each parameter a default"):
        resource(lambda path: path)
    with pytest.raises(ConfigError, match="remove the decorator from contextlib"):
        resource(contextmanager(yields_twice))
    with pytest.raises(ConfigError, match="scope"):
        resource(list, scope="request")
    with pytest.raises(AttributeError, match="decorate this function with @flow"):
        (lambda model=needs(model): model.upper())()


def test_a_resource_can_be_closed_as_soon_as_it_is_open():
    """As another thread does that has waited for it."""
    log = []
    keeper = _Keeper(Instance(logged(log, "model"), {}, "embed"))
    keeper.opened.add_done_callback(lambda _: keeper.stop())
    keeper.start()
    assert keeper.closed.done()
    assert keeper.close_error is None
