"""`@handler(cancellable=True)`: an actor stops working for a caller that has left."""

import asyncio
import math

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    ActorSystem,
    AskTimeout,
    ConfigError,
    DeadLetter,
    Entity,
    Remote,
    blocking,
    handler,
    remotable,
)
from holon_actors.testing import Simulation
from tests.actors.kernel.narrators import Adviser, Client, Panel
from tests.actors.kernel.scene import in_places, start_ask
from tests.actors.kit import PATIENT, Boom, Heard, virtual

anywhere = in_places("loop", "thread", "process", "remote loop", "remote process")
with_calls = in_places("loop", "process", "remote loop", "remote process")


@remotable
class Jobs(Actor):
    def started(self):
        self.jobs = []
        self.polls = []

    @handler(cancellable=True, concurrent=100)
    async def take(self) -> str:
        if self.jobs:
            return self.jobs.pop()
        self.polls.append(asyncio.get_running_loop().create_future())
        return await self.polls[-1]

    @handler
    def put(self, job: str) -> None:
        waiting = [poll for poll in self.polls if not poll.done()]
        if waiting:
            waiting[0].set_result(job)
        else:
            self.jobs.append(job)


# --- an ask that has not begun ---


@in_places("loop", "thread", "process")
async def test_asks_whose_callers_have_left_are_dead_letters_but_tells_run(place, scene):
    letters = Heard(scene.system, DeadLetter)
    adviser = scene.spawn("adviser", place, Adviser)
    adviser.tell(Adviser.doze("alarm"))
    await scene.reached("alarm")
    for message in (Adviser.nod(), Adviser.advise("skipped")):
        adviser.ask_future(message).cancel()
    adviser.tell(Adviser.nod())
    staying = start_ask(adviser, Adviser.nod())
    scene.open("alarm")
    await staying
    assert await adviser.ask(Adviser.get_count()) == 2
    assert [(letter.message, letter.reason) for letter in letters] == [
        (Adviser.nod(), "caller-left"),
        (Adviser.advise("skipped"), "caller-left"),
    ]


@with_calls
async def test_an_ask_that_is_left_at_the_limit_lets_the_later_messages_go_on(place, scene):
    panel = scene.spawn("panel", place, Panel)
    staying = [start_ask(panel, Adviser.advise("answer")) for _ in range(2)]
    at_the_limit = start_ask(panel, Adviser.advise("skipped"))
    await scene.reached("answer", 2)
    at_the_limit.cancel()
    assert await panel.ask(Adviser.get_count()) == 2
    scene.open("answer")
    assert await asyncio.gather(*staying) == ["answer"] * 2


@pytest.mark.parametrize("routing", ["round-robin", "first-free"])
@pytest.mark.parametrize("dispatcher", ["loop", Remote()])
def test_a_pool_recovers_at_once_from_a_burst_that_has_timed_out(routing, dispatcher):
    async def main(sim):
        app = sim.node("app")
        await sim.node("host").cluster.join("sim://app")
        pool = app.spawn_pool(Sleeper, size=2, routing=routing, dispatcher=dispatcher)
        burst = [pool.ask(Sleeper.sleep(1), timeout=2.5) for _ in range(100)]
        outcomes = await asyncio.gather(*burst, return_exceptions=True)
        assert outcomes.count("awake") == 4
        assert await pool.ask(Sleeper.sleep(1), timeout=2.5) == "awake"

    Simulation().run(main)


# --- a method that is running ---


@remotable
class Sleeper(Actor):
    @handler(cancellable=True)
    async def sleep(self, seconds: float) -> str:
        return await asyncio.sleep(seconds, "awake")


@anywhere
async def test_a_running_method_is_cancelled_and_its_actor_keeps_its_state(place, scene):
    adviser = scene.spawn("adviser", place, Adviser)
    leaving = start_ask(adviser, Adviser.advise("never"))
    staying = start_ask(adviser, Adviser.advise("answer"))
    await scene.reached("never")
    leaving.cancel()
    await scene.reached("answer")
    scene.open("answer")
    assert await staying == "answer"
    assert await adviser.ask(Adviser.get_count()) == 2
    assert (await scene.take_notes())[:3] == ["began never", "ended never", "began answer"]


@with_calls
async def test_only_the_call_whose_caller_has_left_is_cancelled(place, scene):
    panel = scene.spawn("panel", place, Panel)
    leaving = start_ask(panel, Adviser.advise("never"))
    staying = start_ask(panel, Adviser.advise("answer"))
    await scene.reached("answer")
    leaving.cancel()
    await scene.noted("ended never")
    scene.open("answer")
    assert await staying == "answer"
    assert await panel.ask(Adviser.get_count()) == 2


@in_places("loop", "process")
async def test_the_cancellation_travels_on_through_cancellable_methods(place, scene):
    adviser = scene.spawn("adviser", "loop", Adviser)
    leaving = start_ask(scene.spawn("client", place, Client), Client.consult(adviser, "never"))
    await scene.reached("never")
    leaving.cancel()
    await scene.noted("ended never")


@anywhere
async def test_a_stop_waits_for_a_method_only_as_long_as_its_caller_does(place, scene):
    adviser = scene.spawn("adviser", place, Adviser)
    leaving = start_ask(adviser, Adviser.advise("never"))
    await scene.reached("never")
    adviser.stop()
    await scene.skip(1)
    assert not leaving.done()
    leaving.cancel()
    assert await adviser.wait_stopped() == "stopped"


@pytest.mark.parametrize("caller", ["app", "client"])
@pytest.mark.parametrize("dispatcher", ["loop", Remote()])
def test_a_long_poll_that_has_timed_out_takes_no_job(caller, dispatcher):
    async def main(sim):
        nodes = {name: sim.node(name) for name in ("app", "client", "host")}
        await nodes["host"].cluster.join("sim://app")
        jobs = nodes[caller].ref(nodes["app"].spawn(Jobs, dispatcher=dispatcher).address)
        for job in ("resize", "encode", "upload"):
            with pytest.raises(AskTimeout):
                await jobs.ask(Jobs.take(), timeout=1)
            await jobs.ask(Jobs.put(job))
            assert await jobs.ask(Jobs.take()) == job

    for seed in range(3):
        Simulation(seed=seed).run(main)


@pytest.mark.parametrize("routing", [None, "broadcast"])
def test_a_method_is_cancelled_when_the_node_of_its_caller_is_lost(routing):
    async def main(sim):
        app = sim.node("app")
        sleeper = (
            app.spawn_pool(Sleeper, size=2, routing=routing) if routing else app.spawn(Sleeper)
        )
        client = sim.node("client")
        client.ref(sleeper.address).ask_future(Sleeper.sleep(1000), math.inf)
        await asyncio.sleep(1)
        sim.crash("client")
        assert await sleeper.ask(Sleeper.sleep(0), timeout=60) in ("awake", ["awake"] * 2)

    Simulation().run(main)


def test_the_timeout_of_a_blocking_ask_cancels_the_method():
    with blocking.ActorSystem("script", **PATIENT) as system:
        sleeper = system.spawn(Sleeper)
        with pytest.raises(AskTimeout):
            sleeper.ask(Sleeper.sleep(1000), timeout=0.001)
        assert sleeper.ask(Sleeper.sleep(0)) == "awake"


class Careful(Actor):
    def __init__(self, events):
        self.events = events

    @handler(cancellable=True)
    async def work(self, style: str):
        if style == "replies":
            self.reply("accepted")
        if style == "defers":
            self.defer_reply()
        try:
            await asyncio.sleep(10)
            self.events.append("finished")
        except asyncio.CancelledError:
            await asyncio.sleep(5)
            self.events.append("cleaned up")
            if style == "fails":
                raise Boom from None
            if style != "returns":
                raise

    @handler
    async def count_cancellations(self):
        return asyncio.current_task().cancelling()


@pytest.mark.parametrize(
    ("style", "event", "failures", "late_answers"),
    [
        ("plain", "cleaned up", 0, 0),
        ("returns", "cleaned up", 0, 1),
        ("fails", "cleaned up", 1, 0),
        ("replies", "finished", 0, 0),
        ("defers", "finished", 0, 0),
    ],
)
@virtual
async def test_the_cleanup_may_await_and_a_method_that_has_replied_goes_on(
    style, event, failures, late_answers
):
    events = []
    async with ActorSystem("test") as system:
        careful = system.spawn(Careful, events)
        asks = [careful.ask(Careful.work(style), 1), careful.ask(Careful.count_cancellations(), 60)]
        _, cancellations = await asyncio.gather(*asks, return_exceptions=True)
        statistics = system.statistics()
    assert (events, cancellations) == ([event], 0)
    assert (statistics.failures, statistics.late_answers) == (failures, late_answers)


@virtual
async def test_a_caller_that_gets_the_error_of_a_kill_does_not_cut_off_the_cleanup():
    events = []
    async with ActorSystem("test") as system:
        careful = system.spawn(Careful, events)
        asking = asyncio.create_task(careful.ask(Careful.work("plain"), 2))
        await asyncio.sleep(1)
        careful.kill()
        with pytest.raises((AskTimeout, ActorStopped)):
            await asking
        await careful.wait_stopped()
    assert events == ["cleaned up"]


@virtual
async def test_an_own_receive_sees_a_cancellation_and_no_result():
    outcomes = []

    class Logged(Sleeper):
        async def receive(self, message, sender):
            try:
                outcomes.append(await super().receive(message, sender))
            except asyncio.CancelledError:
                outcomes.append("cancelled")
                raise

    async with ActorSystem("test") as system:
        logged = system.spawn(Logged)
        asks = [logged.ask(Sleeper.sleep(10), timeout) for timeout in (2, 1, 60)]
        await asyncio.gather(*asks, return_exceptions=True)
        assert system.statistics().failures == 0
    assert outcomes == ["cancelled", "cancelled", "awake"]


# --- mistakes ---


async def do_nothing(self) -> None:
    pass


def test_the_option_must_be_a_bool():
    with pytest.raises(ConfigError, match="must be True or False"):
        handler(cancellable="yes")(do_nothing)


def test_an_entity_cannot_have_the_option():
    with pytest.raises(ConfigError, match="or cancellable="):
        type("Mistaken", (Entity,), {"wait": handler(cancellable=True)(do_nothing)})


@pytest.mark.parametrize("is_cancellable", [False, True])
def test_an_override_may_repeat_the_option_but_not_change_it(is_cancellable):
    name = f"Base{is_cancellable}"
    base = type(name, (Actor,), {"wait": handler(cancellable=is_cancellable)(do_nothing)})
    plain = type("Plain", (base,), {"wait": do_nothing})
    type("Same", (plain,), {"wait": handler(cancellable=is_cancellable)(do_nothing)})
    with pytest.raises(ConfigError, match="set cancellable= in"):
        type("Other", (plain,), {"wait": handler(cancellable=not is_cancellable)(do_nothing)})
