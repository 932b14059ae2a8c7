"""Field numbers across releases: the lock file, and a client that outlives its server."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
from pydantic import BaseModel, computed_field, create_model

from holon_actors import ConfigError
from holon_actors.integrations.grpc import (
    GrpcCallError,
    GrpcClient,
    GrpcServer,
    GrpcServerUnreachable,
    KeepAlive,
    proto_of,
)
from tests.support.ports import free_ports


@pytest.fixture
def lock(tmp_path):
    return tmp_path / "holon.lock"


def returning(hint):
    def bill() -> None: ...

    bill.__annotations__["return"] = hint
    return bill


def model(name: str = "Bill", **fields):
    return create_model(name, **{key: (hint, ...) for key, hint in fields.items()})


def numbers(hint, lock) -> dict[str, int]:
    text = proto_of([returning(hint)], lock=lock)
    found = {name: int(number) for name, number in re.findall(r"(\w+) = (\d+);", text)}
    reserved = {f"reserved {n}": int(n) for n in re.findall(r"reserved (\d+)", text)}
    return {name: number for name, number in found.items() if name != "result"} | reserved


def test_a_field_keeps_its_number_and_a_removed_one_is_reserved_until_it_returns(lock) -> None:
    assert numbers(model(a=int, b=str), lock) == numbers(model(a=int, b=str), None)
    assert numbers(model(new=int, b=str, a=int), lock) == {"a": 1, "b": 2, "new": 3}
    assert numbers(model(a=int, c=int), lock) == {"a": 1, "c": 4, "reserved 2": 2, "reserved 3": 3}
    again = numbers(model(b=str, new=str), lock)
    assert (again["b"], again["new"]) == (2, 5)


def test_a_renamed_class_keeps_its_numbers_also_within_a_list(lock) -> None:
    numbers(list[model(lines=dict[str, model("Line", x=int, y=int)])], lock)
    renamed = model("Invoice", lines=dict[str, model("Item", y=int, x=int)])
    assert numbers(list[renamed], lock) == {"lines": 1, "x": 1, "y": 2}


def test_one_class_cannot_replace_two_whose_numbers_differ(lock) -> None:
    numbers(model(a=model("A", x=int, y=int), b=model("B", y=int, x=int)), lock)
    both = model("A", x=int, y=int)
    with pytest.raises(ConfigError, match="keep the two classes apart"):
        numbers(model(a=both, b=both), lock)


def test_one_class_cannot_replace_two_whose_inner_numbers_differ(lock) -> None:
    both = model("A", p=model("P", x=int, y=int))
    numbers(model(a=both, b=model("B", p=model("Q", y=int, x=int))), lock)
    with pytest.raises(ConfigError, match=r"P has replaced billReply\.Q"):
        numbers(model(a=both, b=both), lock)


def test_a_class_that_replaces_two_keeps_the_reserved_numbers_of_both(lock) -> None:
    small, large = model("A", x=int), model("A", x=int, z=int)
    numbers(model(a=small, b=model("B", x=int, y=int)), lock)
    numbers(model(a=small, b=model("B", x=int)), lock)
    with pytest.raises(ConfigError, match="y has the number 2"):
        numbers(model(a=large, b=large), lock)
    assert "reserved 2" in numbers(model(a=small, b=small), lock)
    assert numbers(model(a=large, b=large), lock)["z"] == 3


def test_a_field_returns_with_its_inner_numbers_after_its_class_name_was_taken(lock) -> None:
    numbers(model(a=model("A", x=int, y=int), b=model("B", y=int, x=int)), lock)
    numbers(model(b=model("A", y=int, x=int)), lock)
    settled = lock.read_bytes()
    numbers(model(b=model("A", y=int, x=int)), lock)
    assert lock.read_bytes() == settled
    again = numbers(model(a=model("C", x=int, y=int)), lock)
    assert (again["x"], again["y"]) == (1, 2)


@pytest.mark.parametrize("changed", [str, list[int], int | str, model("Inner", x=int)])
def test_a_changed_type_is_refused_and_leaves_the_file_unchanged(lock, changed) -> None:
    numbers(model(a=int), lock)
    before = lock.read_bytes()
    with pytest.raises(ConfigError, match=r"Bill\.a has changed its type from int64"):
        GrpcServer(flows=[returning(model(new=int, a=changed))], lock=lock)
    assert lock.read_bytes() == before


def test_a_flow_that_is_not_served_for_a_while_keeps_its_numbers_and_its_kind(lock) -> None:
    def bill() -> Iterator[int]:
        yield 1

    numbers(model(a=int, b=int), lock)
    proto_of([len], lock=lock)
    assert numbers(model(b=int, a=int), lock) == {"a": 1, "b": 2}
    with pytest.raises(ConfigError, match="cannot become stream"):
        proto_of([bill], lock=lock)


@pytest.mark.parametrize(
    ("damage", "text"),
    [
        (lambda text: "", "damaged"),
        (lambda text: text[:-20], "damaged"),
        (lambda text: f"<<<<<<< HEAD\n{text}", "damaged"),
        (lambda text: "[]", "no proto lock"),
        (lambda text: text.replace('"number": 2', '"number": 1'), "a number or a name twice"),
        (lambda text: text.replace('"number": 2', '"number": "2"'), "damaged"),
        (lambda text: text.replace('"billReply":', '"other":'), "damaged"),
        (lambda text: text.replace("lock/1", "lock/2"), "needs a newer version"),
    ],
)
def test_a_damaged_lock_is_an_error_and_is_not_overwritten(lock, damage, text) -> None:
    numbers(model(a=int, b=int), lock)
    damaged = damage(lock.read_text())
    lock.write_text(damaged)
    with pytest.raises(ConfigError, match=text) as caught:
        numbers(model(a=int), lock)
    assert (lock.read_text(), str(lock) in str(caught.value)) == (damaged, True)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_lock_that_an_editor_has_saved_again_is_read_and_not_rewritten(lock, encoding) -> None:
    numbers(model(a=int, b=int), lock)
    saved = lock.read_text().replace("\n", "\r\n").encode(encoding)
    lock.write_bytes(saved)
    assert numbers(model(a=int, b=int), lock) == {"a": 1, "b": 2}
    assert lock.read_bytes() == saved


def test_a_computed_field_is_worth_a_warning_only_without_a_lock(lock, caplog) -> None:
    class Bill(BaseModel):
        net: float

        @computed_field
        def total(self) -> float:
            return self.net

    GrpcServer(flows=[returning(Bill)], lock=lock)
    assert not caplog.text
    GrpcServer(flows=[returning(Bill)])
    assert "a new field in Bill" in caplog.text


@pytest.mark.parametrize("is_locked", [False, True])
async def test_a_client_that_outlives_a_release_still_passes_values_by_name(
    lock, is_locked
) -> None:
    def old(account: str, amount: int = 0) -> list[int]:
        return [amount, 0]

    def new(account: str, fee: int = 0, amount: int = 0) -> list[int]:
        return [amount, fee]

    async def once_connected(client: GrpcClient, **given: int) -> list[int]:
        while True:
            try:
                return await client.call("pay", {"account": "a", **given})
            except GrpcServerUnreachable:
                continue

    options = {"lock": lock if is_locked else None}
    first = GrpcServer(flows={"pay": old}, port=free_ports(1)[0], **options)
    await first.start()
    async with GrpcClient(first.address) as one, GrpcClient(first.address) as other:
        assert (
            await once_connected(one, amount=5) == await once_connected(other, amount=5) == [5, 0]
        )
        await first.stop()
        async with GrpcServer(flows={"pay": new}, port=first.port, **options):
            assert await once_connected(one, amount=5) == [5, 0]
            assert await once_connected(other, amount=5, fee=1) == [5, 1]


async def test_a_setting_that_has_no_field_is_rejected_and_not_dropped() -> None:
    def listed(*, limit: int = 10) -> int:
        return limit

    keepalive = KeepAlive(interval="30s", max_connection_age="1h")
    async with (
        GrpcServer(flows=[listed], keepalive=keepalive) as server,
        GrpcClient(server.address) as client,
    ):
        assert await client.call("listed", {"other": 3}) == 10
        with pytest.raises(GrpcCallError, match="'limit'"):
            await client.call("listed", {"limit": 3})
