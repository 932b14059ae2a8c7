"""A new cluster serves keys only once most of its seeds have met."""

import asyncio

import pytest

from holon_actors import AskTimeout
from holon_actors.actors.cluster.join_history import JoinHistory
from tests.actors.keyed.tallies import Tally, ask_all, simulate, start_node, stop_node

pytestmark = pytest.mark.slow


def list_urls(names):
    return [f"sim://{name}" for name in names]


async def start_voter(sim, name, seeds, *, hosts_first=False):
    system = sim.node(name)
    if hosts_first:
        system.cluster.host(Tally, {})
    await system.cluster.join(list_urls(seeds), 60)
    if not hosts_first:
        system.cluster.host(Tally, {})


@pytest.mark.parametrize("hosts_first", [False, True])
@pytest.mark.parametrize(
    ("seeds", "started", "lacking"),
    [
        ("a", "a", ""),
        ("a", "axy", ""),
        ("ab", "a", "b"),
        ("ab", "axy", "b"),
        ("ab", "ab", ""),
        ("abc", "a", "bc"),
        ("abc", "ax", "bc"),
        ("abc", "ab", ""),
        ("abcd", "ab", "cd"),
    ],
)
def test_keys_wait_for_most_seeds_and_the_error_names_the_others(
    seeds, started, lacking, hosts_first
):
    async def main(sim):
        starts = (start_voter(sim, name, seeds, hosts_first=hosts_first) for name in started)
        await asyncio.gather(*starts)
        ref = sim.node("a").cluster.ref(Tally, "ada")
        if lacking:
            with pytest.raises(AskTimeout, match=f"lacks {', '.join(list_urls(lacking))}: start"):
                await ref.ask(Tally.add(1), 30)
            await start_voter(sim, lacking[0], seeds)
        assert await ref.ask(Tally.add(1)) == 1

    simulate(main)


def test_the_seven_heartbeats_count_from_when_the_seeds_have_met():
    async def main(sim):
        await start_voter(sim, "a", "abc")
        await asyncio.sleep(30)
        met_at = sim.time()
        await start_voter(sim, "b", "abc")
        await ask_all(sim.node("a"), Tally.add(1))
        assert sim.time() >= met_at + 7

    simulate(main)


def test_a_shorter_list_of_seeds_lets_a_lone_seed_serve():
    async def main(sim):
        await start_voter(sim, "a", "abc")
        await sim.node("a").cluster.join("sim://a")
        await ask_all(sim.node("a"), Tally.add(1))

    simulate(main)


def test_a_cluster_that_has_lost_its_seeds_goes_on_and_warns_once(keyed_log):
    async def main(sim):
        await asyncio.gather(*(start_node(sim, name, "abc", Tally, {}) for name in "abc"))
        await ask_all(sim.node("a"), Tally.add(1))
        for name in "bc":
            await stop_node(sim, name)
        await asyncio.sleep(590)
        assert "absent" not in keyed_log.text
        await asyncio.sleep(30)
        await ask_all(sim.node("a"), Tally.add(1))

    simulate(main)
    assert keyed_log.text.count("absent for ten minutes: sim://b, sim://c") == 1


def test_a_seed_counts_once_and_by_the_address_that_it_advertises():
    history = JoinHistory()
    history.note_attempt(["a", "localhost", "b.example"], has_other_seeds=True, has_left=False)
    assert history.list_lacking_seeds({"a", "b"}) == ["b.example", "localhost"]
    history.note_address("localhost", "a")
    history.note_address("b.example", "b")
    assert history.list_lacking_seeds({"a"}) == ["b"]
    assert history.list_lacking_seeds({"a", "b"}) == []
