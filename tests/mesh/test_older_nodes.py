"""Calls with a caller, to nodes of a release that ignores the caller."""

from __future__ import annotations

import pytest

from holon_actors import as_caller, flow
from holon_actors.actors.remote.error_codec import describe
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.messages import Answered, CallFlow
from holon_actors.serving import Code
from holon_actors.serving.errors import KeyReused
from holon_actors.serving.stored_answers import key_of_caller
from holon_actors.testing import Simulation
from tests.mesh.scripted import done, run  # its offers are those of such a node


def test_an_older_node_gets_the_key_under_which_a_newer_one_stores_the_result() -> None:
    async def scenario(sim: Simulation, router: Router) -> None:
        for caller in "ada", "bob":
            with as_caller(caller):
                await router.call("work", 1, idempotency_key="k")
                await router.call("work", 1)
        await router.call("work", 1, idempotency_key="k")

    keys = [call.key for call in run({"old": done}, scenario)]

    assert keys == [key_of_caller("k", "ada"), None, key_of_caller("k", "bob"), None, "k"]


def test_the_error_of_an_older_node_names_the_key_that_the_caller_gave() -> None:
    def reused(call: CallFlow) -> Answered:
        return Answered(Code.KEY_REUSED.value, None, describe(KeyReused(call.key or "")))

    async def scenario(sim: Simulation, router: Router) -> None:
        with as_caller("ada"), pytest.raises(KeyReused, match="key 'k' was") as raised:
            await router.call("work", 1, idempotency_key="k")
        assert raised.value.key == "k"

    run({"old": reused}, scenario)


@pytest.mark.system
async def test_a_caller_has_the_same_keys_through_a_router_and_on_the_node_itself() -> None:
    runs = []

    @flow
    async def work(number: int) -> None:
        runs.append(number)

    async with (
        MeshNode("shop", port=0, flows=[work]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        with as_caller("ada"):
            await router.call("work", 1, idempotency_key="k")
            await node.call("work", 1, idempotency_key="k")
        with as_caller("bob"):
            await node.call("work", 2, idempotency_key="k")

    assert runs == [1, 2]
