"""Idempotency keys that servers share through a Raft group, on virtual time."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

from holon_actors import Engine, flow
from holon_actors.distributed import RaftStore
from holon_actors.distributed.consensus.machines import KeyValueStore
from holon_actors.integrations.http import Cookie, Response
from holon_actors.serving import Call, Catalog, Code, FlowServer, Record, json_encoding
from tests.distributed.consensus.machines.key_value.conftest import in_simulation

__all__ = ["in_simulation"]

Scenario = Callable[[KeyValueStore, Any], Awaitable[None]]
Run = Callable[[Scenario], None]


def test_a_key_is_taken_once_until_its_answer_is_old(in_simulation: Run) -> None:
    async def scenario(kv: KeyValueStore, _: Any) -> None:
        one, other = RaftStore(kv), RaftStore(kv)
        assert await one.begin("k/1", "f", 10.0, again=False) is None
        assert await other.begin("k/1", "f", 10.0, again=True) == Record("f", "running")
        assert await other.begin("k", "f", 10.0, again=False) is None
        await one.finish("k/1", b"answer", 60.0)
        await asyncio.sleep(50.0)
        done = Record("f", "done", b"answer")
        assert await other.begin("k/1", "other", 10.0, again=True) == done
        await asyncio.sleep(11.0)
        assert await other.begin("k/1", "other", 10.0, again=False) is None

    in_simulation(scenario)


def test_the_key_of_a_lost_server_is_taken_over_only_if_it_may_run_again(
    in_simulation: Run,
) -> None:
    async def scenario(kv: KeyValueStore, _: Any) -> None:
        lost, other, third = RaftStore(kv), RaftStore(kv), RaftStore(kv)
        await lost.begin("k", "f", 10.0, again=False)
        await asyncio.sleep(9.0)
        await lost.renew("k", 10.0)
        await asyncio.sleep(9.0)
        assert await other.begin("k", "f", 10.0, again=True) == Record("f", "running")
        await asyncio.sleep(2.0)
        assert await other.begin("k", "f", 10.0, again=False) == Record("f", "lost")
        assert await other.begin("k", "other", 10.0, again=True) == Record("f", "lost")
        begun = await asyncio.gather(
            *(store.begin("k", "f", 10.0, again=True) for store in (other, third))
        )
        assert sorted(begun, key=str) == [None, Record("f", "running")]

    in_simulation(scenario)


def test_a_server_that_has_lost_a_key_leaves_the_hold_of_the_next_one_alone(
    in_simulation: Run,
) -> None:
    async def scenario(kv: KeyValueStore, _: Any) -> None:
        late, other = RaftStore(kv), RaftStore(kv)
        for key in ("finished", "forgotten", "not taken over"):
            await late.begin(key, "f", 10.0, again=False)
        await asyncio.sleep(11.0)
        for key in ("finished", "forgotten"):
            assert await other.begin(key, "f", 10.0, again=True) is None
        await late.finish("finished", b"late", 60.0)
        await late.forget("forgotten")
        await late.finish("not taken over", b"late", 60.0)
        for key in ("finished", "forgotten"):
            assert await late.begin(key, "f", 10.0, again=True) == Record("f", "running")
        done = Record("f", "done", b"late")
        assert await other.begin("not taken over", "f", 10.0, again=True) == done

    in_simulation(scenario)


def test_keys_that_are_given_up_or_forgotten_leave_no_lease(in_simulation: Run) -> None:
    async def scenario(kv: KeyValueStore, group: Any) -> None:
        store = RaftStore(kv)
        await store.begin("k", "f", 10.0, again=False)
        await store.renew("k", 0.0)
        assert await store.begin("k", "f", 10.0, again=False) == Record("f", "lost")
        await store.forget("k")
        assert await store.begin("k", "f", 10.0, again=False) is None
        await store.forget("k")
        assert [item async for item in kv.items()] == []
        assert not len(group.machine._state.leases)

    in_simulation(scenario)


def test_two_servers_run_a_call_with_a_key_once(in_simulation: Run) -> None:
    ran: list[int] = []

    @flow
    async def charge(cents: int) -> int:
        ran.append(cents)
        await asyncio.sleep(20.0)  # longer than a key is held at a time
        return cents

    async def scenario(kv: KeyValueStore, _: Any) -> None:
        ran.clear()
        clock = asyncio.get_running_loop().time
        async with Engine() as engine:
            first, second = (
                FlowServer(
                    Catalog([charge]),
                    engine,
                    clock=clock,
                    rng=random.Random(1),
                    store=RaftStore(kv),
                )
                for _ in range(2)
            )
            call = Call(flow="charge", input=5, idempotency_key="k")
            calling = asyncio.ensure_future(first.answer(call))
            await asyncio.sleep(15.0)
            assert (await second.answer(call)).code is Code.KEY_IN_USE
            assert (await calling).value == (await second.answer(call)).value == 5
        assert ran == [5]

    in_simulation(scenario)


def test_another_server_replays_the_settings_of_a_response(in_simulation: Run) -> None:
    made = Response(1, status=201, headers={"Location": "/a"}, cookies=[Cookie("a", "1")])
    results = []

    async def create() -> Response[int]:
        return results.pop()

    async def scenario(kv: KeyValueStore, _: Any) -> None:
        results.append(made)  # a second run of the flow would fail
        async with Engine() as engine:
            for seed in range(2):
                server = FlowServer(
                    Catalog([create]),
                    engine,
                    clock=asyncio.get_running_loop().time,
                    rng=random.Random(seed),
                    store=RaftStore(kv),
                    encoding=json_encoding,
                )
                assert (await server.answer(Call(flow="create", idempotency_key="k"))).value == made

    in_simulation(scenario)
