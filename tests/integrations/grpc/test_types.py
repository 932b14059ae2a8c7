"""Values of every type over gRPC, there and back."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal

import grpc
import pytest
from pydantic import BaseModel, Field

from holon_actors import ConfigError, flow
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer, proto_of
from holon_actors.serving import Code


class Color(Enum):
    RED = "red"


@dataclass
class Point:
    x: int
    y: int = 0


@dataclass
class Tree:
    name: str
    children: list[Tree] = field(default_factory=list)


class Order(BaseModel):
    lines: list[Point]
    note: str | None = None
    sent_at: date = Field(default=date(2026, 1, 2), alias="sentAt")


VALUES: list[tuple[Any, Any, Any]] = [
    (int, 0, 0),
    (int, -(2**63), -(2**63)),
    (float, 2.0, 2.0),
    (float, math.inf, math.inf),
    (str, "", ""),
    (bool, False, False),
    (bytes, b"\x00\xff", b"\x00\xff"),
    (None, None, None),
    (Decimal, Decimal("1.10"), "1.10"),
    (date, date(2026, 1, 2), "2026-01-02"),
    (timedelta, timedelta(seconds=5), 5.0),
    (Color, Color.RED, "red"),
    (Literal["a", 1], 1, 1),
    (int | str, "5", "5"),
    (int | str, 5, 5),
    (int | None, None, None),
    (int | None, 0, 0),
    (Point, Point(0), {"x": 0, "y": 0}),
    (Point | None, None, None),
    (Tree, Tree("a", [Tree("b")]), {"name": "a", "children": [{"name": "b", "children": []}]}),
    (
        Order,
        Order(lines=[Point(1)]),
        {"lines": [{"x": 1, "y": 0}], "note": None, "sentAt": "2026-01-02"},
    ),
    (list[int], [], []),
    (list[int] | None, [], []),
    (list[int] | None, None, None),
    (list[list[int]], [[1], [], [2, 3]], [[1], [], [2, 3]]),
    (list[int | None], [1, None], [1, None]),
    (list[bytes], [b"\xff"], [b"\xff"]),
    (list[Point], [Point(0)], [{"x": 0, "y": 0}]),
    (tuple[int, str], (1, "a"), [1, "a"]),
    (set[int], {2, 1}, [1, 2]),
    (dict[str, int], {}, {}),
    (dict[str, int], {"a": 2**60 + 1}, {"a": 2**60 + 1}),
    (dict[int, bytes], {1: b"\xff"}, {"1": b"\xff"}),
    (dict[str, Point], {"a": Point(1)}, {"a": {"x": 1, "y": 0}}),
    (Any, {"a": [1, None, {"b": 1.5}]}, {"a": [1, None, {"b": 1.5}]}),
]


def echo(kind: Any) -> Any:
    """Return a flow that takes and returns a type, and checks what it gets."""

    def same(value: Any, also: int = 1) -> Any:
        return value

    same.__annotations__ = {"value": kind, "also": int, "return": kind}
    return flow(same)


@pytest.fixture(scope="module")
def flows() -> dict[str, Any]:
    return {f"echo{number}": echo(kind) for number, (kind, _, _) in enumerate(VALUES)}


@pytest.fixture
async def client(flows: dict[str, Any]) -> AsyncIterator[GrpcClient]:
    async with GrpcServer(flows=flows) as server, GrpcClient(server.address) as client:
        yield client


@pytest.mark.slow
async def test_every_type_comes_back_as_its_json_value_or_exactly(client: GrpcClient) -> None:
    for number, (kind, value, expected) in enumerate(VALUES):
        found = await client.call(f"echo{number}", {"value": value})
        assert (found, type(found)) == (expected, type(expected)), kind


@flow
def defaults(
    x: int,
    y: int = 5,
    tags: list[str] = ["a"],  # noqa: B006  # never changed
    only: list[int] | None = None,
    limit: int | None = 10,
    *,
    loud: bool = True,
) -> list[Any]:
    return [x, y, tags, only, limit, loud]


@flow
def needed(numbers: list[int], name: str | None) -> list[Any]:
    return [numbers, name]


@flow
def single(x: int = 7) -> int:
    return x


@flow
def whole(*numbers: int) -> int:
    return sum(numbers)


async def test_what_was_sent_differs_from_what_was_left_out() -> None:
    flows = [defaults, needed, single, whole]
    async with GrpcServer(flows=flows) as server, GrpcClient(server.address) as client:
        assert await client.call("defaults", {"x": 0}) == [0, 5, ["a"], None, 10, True]
        sent = {"x": 0, "y": 0, "tags": [], "only": [], "limit": None, "loud": False}
        assert await client.call("defaults", sent) == list(sent.values())
        assert await client.call("needed", {"numbers": [], "name": None}) == [[], None]
        assert await client.call("whole", [1, 2, 3]) == 6
        async with grpc.aio.insecure_channel(server.address) as channel:
            assert await channel.unary_unary("/holon.Flows/single")(b"") == b"\x08\x07"


@pytest.mark.parametrize(
    ("name", "data", "text"),
    [
        ("single", 2**63, "'x': .*64 bits"),
        ("single", "\ud800", "'x': expected an integer"),
        (
            "needed",
            {"numbers": [1, "b"], "name": "a"},
            "'numbers': 1: expected an integer, got str",
        ),
        ("needed", {"number": [1]}, "'number': no such parameter.*name, numbers"),
        ("needed", [[1], "a", 3], "takes at most 2 values"),
        ("defaults", {"x": 1, "only": [2**53 + 1]}, "'only': .* is too large"),
        ("whole", {1j}, "'value': complex .*JSON"),
    ],
)
async def test_input_that_does_not_fit_is_refused_with_its_place(
    name: str, data: Any, text: str
) -> None:
    flows = [defaults, needed, single, whole]
    async with GrpcServer(flows=flows) as server, GrpcClient(server.address) as client:
        with pytest.raises(GrpcCallError, match=text) as caught:
            await client.call(name, data)
        assert caught.value.code is Code.INVALID_INPUT


async def test_bytes_within_a_json_value_arrive_as_they_are_or_are_refused() -> None:
    @flow
    def joined(parts: list[bytes] | None) -> bytes:
        return b"".join(parts or ())

    async with GrpcServer(flows=[joined]) as server, GrpcClient(server.address) as client:
        assert await client.call("joined", [b"te", b"\xc3\xa4"]) == b"te\xc3\xa4"
        with pytest.raises(GrpcCallError, match="bytes have to be UTF-8"):
            await client.call("joined", [b"\xff"])


async def test_a_whole_float_within_a_json_value_stays_a_float() -> None:
    @flow
    def shown(options: dict[str, Any]) -> str:
        return repr(options)

    options = {"all": 1.0, "count": 1, "mixed": [1, 2.0], "shares": [1.0, -0.0, 0.5]}
    async with GrpcServer(flows=[shown]) as server, GrpcClient(server.address) as client:
        for _ in range(2):
            assert await client.call("shown", options, idempotency_key="k") == repr(options)
        as_0_3_0_reads_it = {"all": 1, "count": 1, "mixed": [1, 2], "shares": [1, 0, 0.5]}
        assert await client.call("shown", as_0_3_0_reads_it, idempotency_key="k") == repr(options)


async def test_a_result_that_the_reply_cannot_hold_is_a_failure_that_says_so() -> None:
    @flow
    def large() -> int:
        return 2**63

    @flow
    def deep() -> Any:
        found: list[Any] = []
        for _ in range(200):
            found = [found]
        return found

    async with GrpcServer(flows=[large, deep]) as server, GrpcClient(server.address) as client:
        for name, text in (
            ("large", "result: integers are limited to 64 bits"),
            ("deep", "too deeply"),
        ):
            with pytest.raises(GrpcCallError, match=text) as caught:
                await client.call(name)
            assert caught.value.code is Code.FAILED


async def test_items_of_a_stream_have_the_type_of_the_items() -> None:
    @flow
    def words() -> Iterator[str]:
        yield from ("tea", "")

    @flow
    async def points() -> AsyncIterator[Point]:
        yield Point(1)

    async with GrpcServer(flows=[words, points]) as server, GrpcClient(server.address) as client:
        assert [item async for item in client.stream("words")] == ["tea", ""]
        assert [item async for item in client.stream("points")] == [{"x": 1, "y": 0}]
        with pytest.raises(GrpcCallError, match="use stream"):
            await client.call("words")


async def test_versions_of_a_flow_are_methods_beside_each_other() -> None:
    @flow(name="add", version="1.0")
    def old(x: int) -> int:
        return x + 1

    @flow(name="add", version="2.0")
    def new(x: int, y: int) -> int:
        return x + y

    async with GrpcServer(flows=[old, new]) as server, GrpcClient(server.address) as client:
        assert await client.call("add", [1, 5]) == 6
        assert await client.call("add_1_0", 1) == 2


def test_a_parameter_that_gets_a_default_later_keeps_its_field() -> None:
    def before(x: int, y: list[int], *, b: int, a: int) -> None: ...

    def after(x: int, y: list[int] = [], *, b: int = 1, a: int) -> None: ...  # noqa: B006

    assert proto_of({"f": before}) == proto_of({"f": after})


def test_names_that_grpc_cannot_have_are_refused_at_once() -> None:
    def umlaut(größe: int) -> None: ...

    def twice(a_b: int, aB: int) -> None: ...

    with pytest.raises(ConfigError, match="parameter 'größe'"):
        GrpcServer(flows=[umlaut])
    with pytest.raises(ConfigError, match="'a_b' and 'aB'"):
        GrpcServer(flows=[twice])
    with pytest.raises(ConfigError, match="a package and a name"):
        GrpcServer(flows=[single], service="Flows")
    with pytest.raises(ConfigError, match="rename"):
        GrpcServer(flows={"say-it": single})


async def test_an_omitted_list_gets_the_value_of_its_factory() -> None:
    @dataclass
    class Member:
        name: str
        groups: list[str] = field(default_factory=lambda: ["all"])

    def groups(member: Member) -> list[str]:
        return member.groups

    groups.__annotations__["member"] = Member
    async with GrpcServer(flows=[groups]) as server, GrpcClient(server.address) as client:
        assert await client.call("groups", {"name": "ada"}) == ["all"]
        assert await client.call("groups", {"name": "ada", "groups": []}) == []
