"""A client names a node that is too old for it, and works as soon as the hosts are upgraded."""

import asyncio
import sys

import pytest

from holon_actors import AskTimeout, ClusterClient, Curve
from tests.actors.keyed.processes import Counter
from tests.actors.keyed.test_processes import HEARTBEAT_S, Fleet

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform == "win32", reason="signals as on POSIX"),
]


async def read_reason(ref, words):
    """Ask until a timeout has some words. The first ones may come before any node has replied."""
    async with asyncio.timeout(60):
        while True:
            with pytest.raises(AskTimeout) as raised:
                await ref.ask(Counter.add(1), 0.5)
            if words in str(raised.value):
                return str(raised.value)


@pytest.mark.timeout(300)
async def test_an_old_seed_or_host_is_named_and_gets_nothing_that_it_cannot_read(
    tmp_path, release_0_13_0
):
    fleet = Fleet(tmp_path)
    security = Curve(key=tmp_path / "keys/gateway.key_secret", authorized=tmp_path / "keys")
    old_seed, new_seed, _ = fleet.seeds

    def make_client(seeds):
        return ClusterClient(seeds, security=security, heartbeat=HEARTBEAT_S)

    try:
        old_nodes = [fleet.start(name, release_0_13_0) for name in ("voter0", "host0")]
        await asyncio.gather(*old_nodes, fleet.start("voter1"))
        async with make_client(old_seed) as keys:
            reason = await read_reason(keys.ref(Counter, "ada"), "0.13.0")
            assert "no seed has replied: voter0" in reason
        async with make_client([old_seed, new_seed]) as keys:
            counter = keys.ref(Counter, "ada")
            assert "0.13.0" in await read_reason(counter, "a host cannot be used: host0")
            assert await fleet.stop("host0") == 0
            await fleet.start("host1")
            _, total = await counter.ask(Counter.add(1), 120)
            assert total == 1
    finally:
        await fleet.close()
    for name in ("voter0", "host0"):
        assert "protocol violation" not in (tmp_path / f"{name}.log").read_text()
