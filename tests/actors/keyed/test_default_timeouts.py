"""The default timeout of an ask outlasts a takeover of keys. Each other timeout is exact."""

import asyncio
import math

import pytest

from holon_actors import Actor, AskTimeout, handler
from tests.actors.keyed.tallies import KEYS, Tally, ask_all, simulate, start_node, stop_node

pytestmark = pytest.mark.slow


class Player(Tally):
    @handler(concurrent=10)
    async def hang(self) -> None:
        await asyncio.sleep(25)

    @handler
    async def relay(self, key: str) -> str:
        return await self.system.cluster.ref("Tally", key).ask(Player.locate())

    @handler
    async def follow(self):
        yield self.system.name


class Silent(Actor):
    def receive(self, message, sender):
        self.defer_reply()


class Game:
    """A voter, the hosts "left" and "right", and a caller. `keys` has a key of each host."""

    async def start(self, sim, **caller_options):
        self.sim = sim
        await start_node(sim, "voter", ["voter"])
        for name in ("left", "right"):
            await start_node(sim, name, ["voter"], Player, {})
        sim.node("caller", **caller_options)
        self.caller = await start_node(sim, "caller", ["voter"])
        await asyncio.sleep(2)
        self.keys = dict(zip(await ask_all(self.caller, Player.locate()), KEYS, strict=True))

    def ref(self, host, asker="caller"):
        return self.sim.node(asker).cluster.ref("Tally", self.keys[host])

    async def lose(self, name):
        """Let a node crash, and wait until its links have ended."""
        self.sim.crash(name)
        await asyncio.sleep(1.8)


async def read_item(ref, **options):
    (item,) = [item async for item in ref.stream(Player.follow(), **options)]
    return item


def ask_lost(game, **options):
    return game.ref("right").ask(Player.locate(), **options)


def ask_hanging(game, asker="caller"):
    return game.ref("left", asker).ask(Player.hang())


def ask_plain(game):
    return game.caller.spawn(Silent).ask(None)


def ask_unhosted(game):
    return game.caller.cluster.ref("Nobody", "key").ask(None)


REPLY = None
# The node that crashes, the caller's `ask_timeout`, the call, and the range of its timeout.
CALLS = {
    "a lost key": ("right", None, ask_lost, REPLY),
    "a lost key, from its next host": (
        "right",
        None,
        lambda game: game.ref("right", "left").ask(Player.locate()),
        REPLY,
    ),
    "a key that asks a lost one": (
        "right",
        None,
        lambda game: game.ref("left").ask(Player.relay(game.keys["right"])),
        REPLY,
    ),
    "a stream of a lost key": ("right", None, lambda game: read_item(game.ref("right")), REPLY),
    "a stream of a lost key, from its next host": (
        "right",
        None,
        lambda game: read_item(game.ref("right", "left")),
        REPLY,
    ),
    "no limit": ("right", None, lambda game: ask_lost(game, timeout=math.inf), REPLY),
    "a given timeout": ("right", None, lambda game: ask_lost(game, timeout=5.0), (5, 5)),
    "a given duration": ("right", None, lambda game: ask_lost(game, timeout="2s"), (2, 2)),
    "a stream with a timeout": (
        "right",
        None,
        lambda game: read_item(game.ref("right"), timeout=2),
        (2, 2),
    ),
    "an ask_timeout of five seconds": ("right", 5.0, ask_lost, (5, 5)),
    "an actor without a key": ("right", None, ask_plain, (5, 5)),
    "a name without a host": (None, None, ask_unhosted, (5, 5)),
    "a stuck handler": (None, None, ask_hanging, (5, 5)),
    "a stuck handler on this host": (None, None, lambda game: ask_hanging(game, "left"), (5, 5)),
    "a stuck handler during a takeover": ("right", None, ask_hanging, (10, 15)),
}


@pytest.mark.parametrize("call", CALLS)
def test_only_the_default_timeout_of_a_key_waits_for_a_takeover(call):
    lost_node, ask_timeout, start_call, expected_range = CALLS[call]

    async def main(sim):
        game = Game()
        await game.start(sim, **({} if ask_timeout is None else {"ask_timeout": ask_timeout}))
        if lost_node is not None:
            await game.lose(lost_node)
        began_at = sim.time()
        if expected_range is REPLY:
            assert await start_call(game) == "left"
            assert sim.time() - began_at > 5
            return
        with pytest.raises(AskTimeout) as raised:
            await start_call(game)
        shortest_s, longest_s = expected_range
        waited_s = sim.time() - began_at
        assert shortest_s - 0.01 < waited_s < longest_s + 0.01
        assert raised.value.timeout_s == round(waited_s)

    simulate(main)


def test_a_takeover_that_never_ends_adds_fifteen_heartbeats():
    async def main(sim):
        game = Game()
        await game.start(sim)
        sim.crash("voter")
        await game.lose("right")
        with pytest.raises(AskTimeout, match="within 20 s"):
            await ask_lost(game)

    simulate(main)


def test_the_default_timeout_outlasts_the_wait_of_a_new_cluster():
    async def main(sim):
        voters = ("a", "b")
        await asyncio.gather(*(start_node(sim, name, voters, Tally, {}) for name in voters))
        began_at = sim.time()
        assert await sim.node("a").cluster.ref("Tally", "key").ask(Tally.add(1)) == 1
        assert sim.time() - began_at > 5

    simulate(main)


class SlowPlayer(Player):
    async def save(self):
        await asyncio.sleep(1)


def test_the_brief_waits_of_a_long_move_extend_no_timeout():
    async def main(sim):
        voter = await start_node(sim, "voter", ["voter"])
        await start_node(sim, "old", ["voter"], SlowPlayer, {})
        keys = [f"key-{number}" for number in range(900)]
        await ask_all(voter, Player.locate(), keys)
        await start_node(sim, "new", ["voter"], SlowPlayer, {})
        with pytest.raises(AskTimeout, match="within 5 s"):
            await voter.cluster.ref("Tally", "stuck").ask(Player.hang())
        assert sim.node("old")._keyed.list_hosts()[0].count_movable_keys() < 64
        await stop_node(sim, "old")

    simulate(main)
