"""What the instance of a remote child can do on its host, and what becomes of its messages."""

from __future__ import annotations

import asyncio
import gc
from typing import Any

import pytest
from holon_transports import CodecError

from holon_actors import (
    Actor,
    ActorFailed,
    AskTimeout,
    Backoff,
    Bounded,
    Child,
    LinkSettings,
    MailboxFull,
    OneForAll,
    OneForOne,
    Priority,
    Remote,
    Supervisor,
    Terminated,
    message,
    remotable,
)
from holon_actors.actors.placement.home_side import Stay
from holon_actors.actors.placement.host_link import HostLink
from tests.actors.placement.kit import (
    JOURNAL,
    Do,
    Scene,
    Work,
    Worker,
    handled,
    hooks,
    simulated,
    until,
)


def notices() -> list[tuple[str, Terminated]]:
    return [(host, what) for _, host, what in JOURNAL if isinstance(what, Terminated)]


def alive(cls: type) -> int:
    gc.collect()
    return sum(type(each) is cls for each in gc.get_objects())


@simulated
async def test_the_instance_has_the_identity_that_it_has_at_home(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, name="w", dispatcher=Remote())
    assert await ref.ask(Do("identify")) == [ref, home.lookup("/user"), "/user/w", "a"]


@simulated
async def test_timers_pipes_become_and_deferred_replies_work(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    deferred = ref.ask_future(Do("defer"))
    ref.tell(Do("schedule", Work(1)))
    ref.tell(Do("pipe", Do("reply", "late")))
    await until(lambda: deferred.done() and handled() == [1])
    ref.tell(Do("become", "other"))
    assert (deferred.result(), await ref.ask(Work(2))) == ("late", "other")


@simulated
async def test_a_deferred_reply_is_forgotten_when_its_ask_times_out(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    with pytest.raises(AskTimeout):
        await ref.ask(Do("defer"), 5)
    await asyncio.sleep(1)
    guest: Any = scene.hosts["a"].lookup(scene.guests("a")[0])
    assert not guest.has_work


@simulated
async def test_children_run_on_the_host_with_the_given_strategy(scene: Scene) -> None:
    home = await scene.start("a")
    strategy = OneForOne(backoff=Backoff(initial=20.0, jitter=0.0))
    ref = home.spawn(Worker, dispatcher=Remote(), supervision=strategy)
    child: Any = await ref.ask(Do("spawn", {"name": "below"}))
    assert (await child.ask(Do("identify")))[1::2] == [ref, "a"]
    assert scene.guests("a")[1] == f"{scene.guests('a')[0]}/below"
    began = home.clock()
    child.tell(Do("raise", "no"))
    await child.ask(Work(1))
    assert home.clock() - began >= 20.0


@remotable
class Team(Supervisor):
    def __init__(self) -> None:
        super().__init__([Child(Slow, name="far", dispatcher=Remote(requires="far"))])


@remotable
class Slow(Worker):
    async def started(self) -> None:  # type: ignore[override]
        await asyncio.sleep(3)
        super().started()


@simulated
async def test_a_sibling_waits_for_the_remote_children_of_a_remote_child(scene: Scene) -> None:
    home = await scene.start()
    await scene.add("a", labels="near")
    await scene.add("b", labels="far")
    children = [Child(Team, dispatcher=Remote(requires="near")), Child(Worker, name="next")]
    top = home.spawn(Supervisor, children=children)
    await until(lambda: len(hooks()) == 2)
    top.stop()
    await top.wait_stopped()
    assert hooks() == [
        "far started on b",
        "next started on home",
        "next stopped on home",
        "far stopped on b",
    ]


@simulated
async def test_a_watch_survives_a_move_and_comes_behind_the_mailbox(scene: Scene) -> None:
    home = await scene.start("a")
    ref, watched, other = home.spawn(Worker, dispatcher=Remote()), *map(home.spawn, [Worker] * 2)
    ref.tell(Do("watch", watched))
    ref.tell(Do("watch", other))
    await ref.ask(Do("unwatch", other))
    await scene.add("b")
    for number in range(20):
        ref.tell(Work(number, 0.2))
    watched.stop()
    other.stop()
    await scene.hosts["a"].shutdown()
    await until(notices)
    assert handled() == [*range(20)]
    await scene.add("c")
    await scene.hosts["b"].shutdown()
    await ref.ask(Work(20))
    assert [(host, each.ref.address) for host, each in notices()] == [("b", watched.address)]


@simulated
async def test_a_stop_with_drain_waits_for_the_messages_also_over_a_move(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(100):
        ref.tell(Work(number, 0.05))
    ref.stop(drain=True)
    ref.tell(Work(100))
    await until(lambda: len(handled()) > 20)
    await scene.add("b")
    await scene.hosts["a"].shutdown()
    assert await ref.wait_stopped() == "stopped"
    assert (handled(), scene.lost("stopped")) == ([*range(100)], [100])


@simulated
async def test_an_instance_can_stop_itself_and_be_killed(scene: Scene) -> None:
    home = await scene.start("a")
    stopping, killed = (home.spawn(Worker, dispatcher=Remote()) for _ in range(2))
    stopping.tell(Do("stop", argument=False))
    stopping.tell(Work(1))
    assert (await stopping.wait_stopped(), scene.lost("stopped")) == ("stopped", [1])
    killed.tell(Work(2, 500.0))
    killed.tell(Work(3))
    await asyncio.sleep(1)
    killed.kill()
    assert (await killed.wait_stopped(1.0), scene.lost("killed")) == ("killed", [3])
    assert (handled(), scene.guests("a")) == ([], [])


@simulated
async def test_the_kind_of_mailbox_applies_at_home(scene: Scene) -> None:
    home = await scene.start("a")
    ranked = home.spawn(Worker, dispatcher=Remote(), mailbox=Priority(lambda work: -work.number))
    for number in range(5):
        ranked.tell(Work(number))
    await ranked.ask(Work(-1))
    assert handled() == [4, 3, 2, 1, 0, -1]
    JOURNAL.clear()
    bounded = home.spawn(Worker, dispatcher=Remote(), mailbox=Bounded(2))
    for number in range(20):
        await bounded.send(Work(number, 0.2))
    assert len(handled()) >= 15
    await until(lambda: handled() == [*range(20)])


@simulated
async def test_the_stash_has_the_capacity_of_the_mailbox(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote(), mailbox=Bounded(2))
    await ref.ask(Do("stash", argument=True))
    for number in range(3):
        await ref.send(Work(number))
    await until(lambda: handled() == [0, 1])
    assert [type(each.error) for each in scene.failures] == [MailboxFull]


@message
class Picky:
    """Cannot be made again from its fields, if its number is odd."""

    number: int

    def __post_init__(self) -> None:
        if self.number % 2:
            raise ValueError("odd")


def picky(number: int) -> Picky:
    made = Picky(0)
    object.__setattr__(made, "number", number)
    return made


@pytest.mark.matrix
@pytest.mark.slow
@simulated
async def test_what_cannot_be_encoded_or_decoded_costs_no_other_message(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    sent = [each for n in range(300) for each in (picky(2 * n), picky(2 * n + 1))]
    for each in (*sent, print, "\ud800", "text"):
        ref.tell(each)
    for unsendable in (print, picky(1), Do("return_code")):
        with pytest.raises(CodecError):
            await ref.ask(unsendable)
    assert [what for _, _, what in JOURNAL[2:]] == [*sent[::2], "text"]
    assert {each.reason for each in scene.letters} == {"codec"}
    assert len(scene.letters) == 302
    assert scene.failures == []


@pytest.mark.slow
@simulated
async def test_a_full_link_delays_messages_and_loses_none(scene: Scene) -> None:
    home = await scene.start("a", links=LinkSettings(buffer_messages=3, buffer_bytes=2_000))
    refs = [home.spawn(Worker, dispatcher=Remote()) for _ in range(5)]
    for ref in refs:
        for _ in range(100):
            ref.tell("x" * 1_500)
    await asyncio.gather(*(ref.ask(Work(0)) for ref in refs))
    assert sum(what == "x" * 1_500 for _, _, what in JOURNAL) == 500


@simulated
async def test_the_strategy_of_the_host_does_not_apply_to_its_guests(scene: Scene) -> None:
    home = await scene.start()
    host = await scene.add("a", supervision=OneForAll())
    failures: list[ActorFailed] = []
    host.events.subscribe(ActorFailed, failures.append)
    ref, own = home.spawn(Worker, dispatcher=Remote()), host.spawn(Worker)
    ref.tell(Do("raise", "no"))
    await ref.ask(Work(1))
    own.tell(Do("raise", "no"))
    await own.ask(Work(2))
    assert await ref.ask(Do("count")) == 1
    assert [each.ref for each in failures] == [own]


@pytest.mark.slow
@simulated
async def test_nothing_is_kept_of_lost_hosts(scene: Scene) -> None:
    home = await scene.start()
    url = str(scene.sim.node("a").bind)
    before = [alive(cls) for cls in (Stay, HostLink)]
    ref = home.spawn(Worker, dispatcher=Remote(url))
    for _ in range(6):
        await ref.ask(Work(0))
        scene.sim.network.isolate("a")
        await asyncio.sleep(6)
        scene.sim.network.heal()
    scene.failures.clear()
    await ref.ask(Work(1))
    assert alive(Stay) - before[0] <= 1
    assert alive(HostLink) - before[1] <= 2


class Asker(Actor):
    async def receive(self, seconds: float, sender: Any) -> None:
        await asyncio.sleep(seconds)
        await self.ask(self.parent, Do("count"), timeout=60)


@remotable
class ParentOfAsker(Worker):
    async def do_fail_while_asked(self, seconds: float) -> None:
        self.spawn(Asker).tell(seconds)
        await asyncio.sleep(1.0)
        raise ValueError("while asked")


@simulated
async def test_a_child_that_asks_its_parent_does_not_delay_the_restart(scene: Scene) -> None:
    home = await scene.start("a")
    for asks_after_s in (0.5, 1.5):  # before and after the failure
        ref = home.spawn(ParentOfAsker, dispatcher=Remote())
        began = scene.sim.time()
        ref.tell(Do("fail_while_asked", asks_after_s))
        assert await ref.ask(Work(1)) == "a"
        assert scene.sim.time() - began < 2.0
