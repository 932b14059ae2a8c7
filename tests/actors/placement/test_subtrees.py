"""What a move waits for, and what it does not, in the children and siblings of an actor."""

import asyncio
import time

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Bounded,
    Child,
    DeadLetter,
    OneForAll,
    Remote,
    Supervisor,
    remotable,
)
from holon_actors.testing import Simulation
from tests.actors.placement.kit import JOURNAL, Do, Scene, Work, Worker, handled
from tests.actors.trees.loaded_trees import Backend

pytestmark = pytest.mark.slow


@remotable
class Parent(Worker):
    def do_adopt(self, name):
        self.child = self.spawn(globals()[name], mailbox=Bounded(50))
        return self.child

    def do_adopt_remote(self, _):
        self.child = self.spawn(Parent, dispatcher=Remote("sim://c"))

    def do_adopt_thread(self, _):
        self.child = self.spawn(Blocking, self.spawn(Worker), dispatcher="thread")

    def do_pass(self, message):
        self.child.tell(message)

    def do_later(self, message):
        self.pipe_to_self(asyncio.sleep(0.2, Do("pass", message)))

    def do_consult(self, backend):
        self.do_defer(None)
        self.tell(backend, 0)

    async def do_ask(self, name):
        await asyncio.sleep(0.5)
        return await self.ask(self.system.ref(f"holon://home@sim:home/user/top/{name}"), Work(0))

    async def do_ask_unnamed(self, name):
        await asyncio.sleep(0.5)
        return await self.system.ref(f"holon://home@sim:home/user/top/{name}").ask(Work(0), 60)

    def receive(self, message, sender):
        if message == ("answer", 0):
            return self.do_reply("answered")
        return super().receive(message, sender)


class Blocking(Actor):
    def __init__(self, writer):
        self.writer = writer

    def receive(self, work, sender):
        time.sleep(work.seconds)
        self.writer.tell(work)


class Session(Actor):
    def started(self):
        self.pipe_to_self(asyncio.Event().wait())


class PatientSession(Session, shutdown=8):
    pass


class Poller(Actor):
    def started(self):
        self.ref.tell("poll")

    async def receive(self, message, sender):
        await asyncio.sleep(0.2)
        self.ref.tell("poll")


class HastyPoller(Poller, shutdown=1):
    pass


class Echo(Actor):
    def receive(self, message, sender):
        self.tell(sender, message)


class Exchange(Actor):
    def started(self):
        self.tell(self.spawn(Echo), "next")

    async def receive(self, message, sender):
        await asyncio.sleep(0.5)
        self.tell(sender, message)


class Ticker(Worker):
    def started(self):
        self.schedule(0.1, Work(0, 0.3), every=0.1)


def run(scenario):
    JOURNAL.clear()
    return Simulation(1).run(lambda sim: scenario(Scene(sim)))


async def parent_on_a(scene):
    home = await scene.start("a")
    parent = home.spawn(Parent, dispatcher=Remote())
    await parent.ask(Do("count"))
    await scene.add("b")
    return parent


async def siblings_on_a(scene, *dispatchers):
    home = await scene.start("a")
    children = [Child(Parent, name=f"s{n}", dispatcher=kind) for n, kind in enumerate(dispatchers)]
    home.spawn(Supervisor, children, OneForAll(), name="top")
    await asyncio.sleep(1)
    await scene.add("b")
    return [home.lookup(f"/user/top/{child.name}") for child in children]


async def deploy(scene):
    """Shut down the host "a", which must lose no work, and return how long that took."""
    await asyncio.sleep(0.1)
    began = scene.home.clock()
    assert (await scene.hosts["a"].shutdown(30)).abandoned == ()
    return scene.home.clock() - began


async def deploy_while_asking(scene, refs, message, interval_s=0.2, sender=None):
    asks = []
    deploying = None
    while deploying is None or not deploying.done():
        asks += [asyncio.create_task(ref.ask(message, sender=sender)) for ref in refs]
        await asyncio.sleep(interval_s)
        deploying = deploying or asyncio.create_task(deploy(scene))
    await asyncio.gather(*asks)
    return await deploying


@pytest.mark.parametrize(
    ("child", "seconds"),
    [("Session", 5), ("PatientSession", 8), ("Poller", 4), ("HastyPoller", 1), ("Ticker", 0)],
)
def test_endless_work_of_a_child_gets_a_limited_time_and_the_move_succeeds(child, seconds):
    async def scenario(scene):
        parent = await parent_on_a(scene)
        await parent.ask(Do("adopt", child))
        await asyncio.sleep(1)
        assert seconds <= await deploy(scene) < seconds + 1.5

    run(scenario)


@pytest.mark.parametrize("position", ["alone", "first", "last"])
@pytest.mark.parametrize("child", ["PatientSession", "Poller", "Exchange"])
def test_asks_are_answered_while_a_move_waits_for_a_child(child, position):
    async def scenario(scene):
        refs = await siblings_on_a(scene, *[Remote()] * (1 if position == "alone" else 2))
        await refs[-1 if position == "last" else 0].ask(Do("adopt", child))
        leaving = asyncio.create_task(scene.hosts["a"].shutdown(12))
        asks = []
        while not leaving.done():
            asks += [asyncio.create_task(ref.ask(Work(1, 0.1), 3)) for ref in refs]
            await asyncio.sleep(0.5)
        assert set(await asyncio.gather(*asks)) <= {"a", "b"}
        assert bool(leaving.result().abandoned) == (child == "Exchange")

    run(scenario)


def test_asks_in_a_move_do_not_let_the_backlog_of_a_child_grow():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        await parent.ask(Do("adopt", "Worker"))
        await parent.ask(Do("pass", Work(0, 10.0)))
        deploying = asyncio.create_task(deploy(scene))
        for number in range(1, 10):
            await asyncio.sleep(0.5)
            parent.ask_future(Do("pass", Work(number, 10.0)), 300)
        assert await deploying < 21

    run(scenario)


@pytest.mark.parametrize("head_start_s", [1, 12, 19])
def test_no_sibling_starts_long_work_in_a_move(head_start_s):
    async def scenario(scene):
        first, second = await siblings_on_a(scene, Remote(), Remote())
        asks = [first.ask_future(Work(number, 20.0), 300) for number in range(2)]
        await asyncio.sleep(head_start_s)
        second.tell(Work(2, 20.0))
        assert await deploy(scene) < 21
        assert [await asyncio.wrap_future(ask) for ask in asks] == ["a", "b"]

    run(scenario)


@pytest.mark.parametrize("second", [Remote(), "loop"])
def test_an_earlier_sibling_answers_an_ask_without_a_sender(second):
    async def scenario(scene):
        _, asker = await siblings_on_a(scene, Remote(), second)
        assert await deploy_while_asking(scene, [asker], Do("ask_unnamed", "s0")) < 3

    run(scenario)


def test_an_outsider_does_not_prolong_a_move_and_its_last_messages_are_dead_letters():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        child = await parent.ask(Do("adopt", "Worker"))
        scene.hosts["a"].events.subscribe(DeadLetter, scene.letters.append)
        deploying = asyncio.create_task(deploy(scene))
        for number in range(40):
            child.tell(Work(number, 0.2))
            await asyncio.sleep(0.05)
        assert await deploying < 2
        await asyncio.sleep(20)
        assert {*handled(), *(letter.message.number for letter in scene.letters)} == {*range(40)}

    run(scenario)


def test_a_backlog_that_outlasts_the_timeout_is_reported_and_becomes_dead_letters():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        await parent.ask(Do("adopt", "Worker"))
        scene.hosts["a"].events.subscribe(DeadLetter, scene.letters.append)
        for number in range(5):
            await parent.ask(Do("later", Work(number, 1.0)))
        assert (await scene.hosts["a"].shutdown(2.5)).abandoned
        assert (handled(), scene.lost("killed")) == ([0, 1], [3, 4])

    run(scenario)


def test_a_move_waits_for_the_children_of_a_child_on_a_third_node():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        await scene.add("c")
        parent.tell(Do("adopt_remote"))
        parent.tell(Do("pass", Do("adopt", "Worker")))
        for number in range(5):
            await parent.ask(Do("later", Do("later", Work(number, 0.5))))
        assert await deploy(scene) < 4
        assert handled() == [*range(5)]

    run(scenario)


def test_new_asks_wait_for_the_next_instance_while_answers_come_by_tell():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        scene.home.ask_timeout = 5
        consult = Do("consult", scene.home.spawn(Backend))
        assert await deploy_while_asking(scene, [parent], consult, 0.02) < 2

    run(scenario)


class AnonymousBackend(Actor):
    def receive(self, message, sender):
        self.system.loop.call_later(2, sender.tell, ("answer", 0))


def test_a_slow_answer_needs_no_sender_if_the_asks_have_one():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        consult = Do("consult", scene.home.spawn(AnonymousBackend))
        assert await deploy_while_asking(scene, [parent], consult, 0.1, scene.home.spawn(Actor)) < 6

    run(scenario)


def test_a_deferred_reply_gets_the_ask_that_it_depends_on():
    async def scenario(scene):
        parent = await parent_on_a(scene)
        deferred = parent.ask_future(Do("defer"))
        deploying = asyncio.create_task(deploy(scene))
        await asyncio.sleep(0.3)
        other = scene.home.spawn(Actor)
        first = parent.ask_future(Work(1), sender=other)
        await asyncio.sleep(0.1)
        parent.tell(Work(2), other)
        await parent.ask(Do("reply", "done"), 2)
        await deploying
        assert (deferred.result(), first.result(), handled()) == ("done", "a", [1, 2])

    run(scenario)


@pytest.mark.parametrize(("asker", "second"), [(1, Remote()), (1, "loop"), (0, Remote())])
def test_siblings_can_ask_each_other_during_a_move(asker, second):
    async def scenario(scene):
        refs = await siblings_on_a(scene, Remote(), second)
        assert await deploy_while_asking(scene, [refs[asker]], Do("ask", f"s{1 - asker}")) < 3

    run(scenario)


def test_the_times_of_slow_siblings_do_not_add_up_beyond_the_timeout():
    async def scenario(scene):
        refs = await siblings_on_a(scene, *[Remote()] * 4)
        assert await deploy_while_asking(scene, refs, Do("fetch", 12.0), 1.0) < 24

    run(scenario)


def test_a_local_sibling_answers_while_a_remote_one_finishes_slowly():
    async def scenario(scene):
        remote, local = await siblings_on_a(scene, Remote(), "loop")
        scene.home.ask_timeout = 5
        remote.tell(Work(1, 15.0))
        assert await deploy_while_asking(scene, [local], Do("count")) < 16

    run(scenario)


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_work_that_passes_through_real_threads_is_finished(dispatcher):
    JOURNAL.clear()
    async with (
        ActorSystem("host", bind="inproc://host", attach=False) as host,
        ActorSystem("home", ask_timeout=60, attach=False) as home,
    ):
        parent = home.spawn(Parent, dispatcher=Remote("inproc://host", dispatcher=dispatcher))
        parent.tell(Do("adopt_thread"))
        for number in range(50):
            await parent.ask(Do("later", Work(number, 0.003)))
        assert (await host.shutdown(30)).abandoned == ()
        assert sorted(handled()) == [*range(50)]
