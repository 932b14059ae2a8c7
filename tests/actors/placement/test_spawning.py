"""Where a remote child goes, what `spawn` rejects, and how an actor waits for a host."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from holon_transports import CodecError

from holon_actors import (
    Actor,
    ActorSystem,
    AskTimeout,
    ConfigError,
    Directive,
    InvalidAddress,
    OneForOne,
    PerNode,
    Remote,
    remotable,
)
from holon_actors.actors.remote import spawning
from holon_actors.testing import Simulation
from tests.actors.placement.kit import JOURNAL, Do, Scene, Work, Worker, handled, simulated, until
from tests.support import waiting


class Unmarked(Worker):
    pass


@remotable
class Keeper(Actor):
    def __init__(self, value: Any) -> None:
        self.value = value

    def receive(self, message: Any, sender: Any) -> Any:
        return self.value


@simulated
async def test_an_actor_goes_to_the_host_with_the_fewest_of_its_class(scene: Scene) -> None:
    home = await scene.start("a", "b")
    refs = [home.spawn(Worker, dispatcher=Remote()) for _ in range(4)]
    assert sorted([await ref.ask(Work(0)) for ref in refs]) == ["a", "a", "b", "b"]
    await scene.add("c")
    later = [home.spawn(Worker, dispatcher=Remote()) for _ in range(2)]
    assert [await ref.ask(Work(0)) for ref in later] == ["c", "c"]
    address = next(each.address for each in home.cluster.members if each.name == "c")
    assert (scene.snapshot(later[0]).node, scene.snapshot(later[0]).state) == (address, "running")


@simulated
async def test_a_host_needs_all_required_labels(scene: Scene) -> None:
    home = await scene.start("a", labels=["gpu", "eu"])
    await scene.add("b", labels="gpu")
    await scene.add("c", labels=["eu", "gpu", "ssd"])
    refs = [home.spawn(Worker, dispatcher=Remote(requires=["gpu", "eu"])) for _ in range(3)]
    assert [await ref.ask(Work(0)) for ref in refs] == ["c"] * 3
    assert await home.spawn(Worker, dispatcher=Remote(requires="gpu")).ask(Work(0)) == "b"


@simulated
async def test_named_nodes_need_no_cluster_and_some_may_be_down(scene: Scene) -> None:
    home = await scene.start()
    urls = [str(scene.sim.node(name).bind) for name in "ab"]
    scene.sim.crash("a")
    spec = Remote(str(home.bind), *urls)
    assert await home.spawn(Worker, dispatcher=spec).ask(Work(0)) == "b"
    scene.sim.restart("a")
    await asyncio.sleep(5)
    assert await home.spawn(Worker, dispatcher=spec).ask(Work(0)) == "a"


@simulated
async def test_an_actor_waits_with_its_messages_until_a_host_joins(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote(requires="gpu"))
    ref.tell(Work(1))
    with pytest.raises(AskTimeout, match="waiting for a host"):
        await ref.ask(Work(2), 30)
    snapshot = scene.snapshot(ref)
    assert (snapshot.state, snapshot.node, snapshot.mailbox_depth) == ("waiting", None, 2)
    await scene.add("b", labels="gpu")
    assert await ref.ask(Work(3)) == "b"
    assert (handled(), scene.failures) == ([1, 2, 3], [])


@simulated
async def test_a_waiting_actor_stops_at_once(scene: Scene) -> None:
    home = await scene.start()
    stopped, killed, drained, left = (home.spawn(Worker, dispatcher=Remote()) for _ in range(4))
    stopped.tell(Work(1))
    await asyncio.sleep(3)
    stopped.stop()
    killed.kill()
    drained.stop(drain=True)
    reasons = [await ref.wait_stopped(0.01) for ref in (stopped, killed, drained)]
    assert (reasons, scene.lost("stopped")) == (["stopped", "killed", "stopped"], [1])
    assert (await home.shutdown(0.5)).stopped == (left.path,)


async def test_one_warning_names_the_class_and_the_labels(caplog: pytest.LogCaptureFixture) -> None:
    async with ActorSystem("a", bind="inproc://a", attach=False), ActorSystem("home") as home:
        home.spawn_pool(Worker, size=3, dispatcher=Remote("inproc://a", requires=["gpu", "eu"]))
        await waiting.until(lambda: caplog.messages)
    [text] = caplog.messages
    assert text == (
        "home: actors of Worker wait for a host that has this class and the labels eu, gpu:"
        " inproc://a lacks eu, gpu"
    )


def test_a_host_runs_only_marked_classes_that_it_has(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(sim: Simulation) -> None:
        scene = Scene(sim)
        home = await scene.start("a")
        JOURNAL.clear()
        monkeypatch.setattr(spawning, "remotable_classes", lambda: iter(()))  # as on the host
        ref = home.spawn(Worker, dispatcher=Remote())
        await asyncio.sleep(30)
        assert (scene.snapshot(ref).state, JOURNAL) == ("waiting", [])
        monkeypatch.undo()
        assert await ref.ask(Work(0)) == "a"

    assert spawning.find_hosted(spawning.hosted_name(Unmarked)) is None
    Simulation(0).run(scenario)


@simulated
async def test_an_idle_remote_child_causes_no_messages(scene: Scene) -> None:
    home = await scene.start()
    url = str(scene.sim.node("a").bind)
    await home.spawn(Worker, dispatcher=Remote(url)).ask(Work(0))
    home.spawn(Worker, dispatcher=Remote(url, requires="gpu"))
    await asyncio.sleep(1)
    [conversation] = home._remote.conversations()
    sent = conversation.session.send_window.next_number
    await asyncio.sleep(30)
    assert conversation.session.send_window.next_number == sent


@simulated
async def test_spawn_rejects_what_no_host_could_run(scene: Scene) -> None:
    home = await scene.start("a")
    with pytest.raises(ConfigError, match="@remotable"):
        home.spawn(Unmarked, dispatcher=Remote())
    with pytest.raises(ConfigError, match="@remotable"):
        home.spawn_pool(Actor, dispatcher=Remote())
    with pytest.raises(CodecError):
        home.spawn(Worker, fails_in=print, dispatcher=Remote())
    with pytest.raises(CodecError, match="decide"):
        home.spawn(
            Worker, dispatcher=Remote(), supervision=OneForOne(decide=lambda _: Directive.STOP)
        )
    await until(lambda: home.statistics().actors == 0)


async def test_members_as_hosts_need_a_system_that_listens() -> None:
    async with ActorSystem() as system:
        with pytest.raises(ConfigError, match="bind="):
            system.spawn(Worker, dispatcher=Remote())


@pytest.mark.parametrize(
    ("nodes", "options", "error"),
    [
        (["127.0.0.1"], {}, InvalidAddress),
        ([["tcp://127.0.0.1:1"]], {}, ConfigError),
        ([], {"requires": ["gpu", 3]}, ConfigError),
        ([], {"requires": None}, ConfigError),
        ([], {"dispatcher": Remote()}, ConfigError),
    ],
)
def test_remote_rejects_invalid_values(nodes: Any, options: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        Remote(*nodes, **options)


@simulated
async def test_the_refusal_of_a_full_host_is_a_failure(scene: Scene) -> None:
    home = await scene.start()
    await scene.add("a", max_actors=1)
    await home.spawn(Worker, dispatcher=Remote()).ask(Work(0))
    assert await home.spawn(Worker, dispatcher=Remote()).wait_stopped() == "failed"
    assert {type(each.error).__name__ for each in scene.failures} == {"ActorLimitReached"}


@pytest.mark.slow
@simulated
async def test_a_pool_spreads_its_workers_which_keep_their_mailboxes(scene: Scene) -> None:
    home = await scene.start("a", "b")
    pool = home.spawn_pool(Worker, size=4, dispatcher=Remote())
    assert sorted([await pool.ask(Work(-1)) for _ in range(4)]) == ["a", "a", "b", "b"]
    JOURNAL.clear()
    for number in range(200):
        pool.tell(Work(number, 0.2))
    await asyncio.sleep(1)
    scene.sim.crash("a")
    await until(lambda: {*handled(), *scene.lost("node-lost")} == {*range(200)})
    assert (len(scene.lost("node-lost")), pool.size) == (4, 4)


@simulated
async def test_a_removed_worker_stays_for_its_stash(scene: Scene) -> None:
    home = await scene.start("a")
    pool = home.spawn_pool(Worker, size=2, routing="broadcast", dispatcher=Remote())
    removed: Any = home.lookup(f"{pool.path}/worker-2")
    removed.tell(Do("stash", argument=True))
    removed.tell(Work(1))
    removal = pool.resize(1)
    await asyncio.sleep(30)
    removed.tell(Do("stash", argument=False))
    await removal
    assert (handled(), scene.letters) == ([1], [])


@simulated
async def test_each_host_gets_the_arguments_as_they_were_at_the_spawn(scene: Scene) -> None:
    home = await scene.start("a")
    settings = {"shards": [0], "large": bytearray(100_000)}
    ref = home.spawn(Keeper, settings, dispatcher=Remote())
    settings["shards"] = [1]
    pool = home.spawn_pool(Keeper, value=settings, size=PerNode(1), dispatcher=Remote())
    settings.clear()
    expected = [{"shards": [shard], "large": bytearray(100_000)} for shard in (0, 1)]
    assert [await ref.ask("value"), await pool.ask("value")] == expected
    await scene.add("b")
    await scene.hosts["a"].shutdown()
    assert [await ref.ask("value"), await pool.ask("value")] == expected
