"""Each time of an actor takes seconds, a string or a `timedelta`, or raises `ConfigError`."""

import asyncio
import math
from datetime import timedelta
from fractions import Fraction

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Backoff,
    Child,
    ClusterUnreachable,
    ConfigError,
    LinkSettings,
    OneForOne,
    ReceiveTimeout,
    Supervisor,
    remotable,
)
from holon_actors.testing import Simulation

TWENTY_SECONDS = [20, 20.0, "20s", timedelta(seconds=20)]
INVALID = ["soon", timedelta(seconds=-1), [20]]


class Alarm(Actor, raises=ConfigError):
    """Runs a function that sets a timer, and replies when that timer has fired `rings` times."""

    def __init__(self, rings=1):
        self.rings = rings

    def receive(self, message, sender):
        if callable(message):
            message(self)
            self.caller = self.defer_reply()
        elif message == "ring" or isinstance(message, ReceiveTimeout):
            self.rings -= 1
            if self.rings == 0:
                self.caller.send(None)


@remotable
class NeverReady(Actor):
    async def started(self):
        await asyncio.Event().wait()


class NeverStops(Actor):
    async def stopped(self):
        await asyncio.Event().wait()


async def wait_for_timer(sim, time):
    alarm = sim.node("app").spawn(Alarm)
    await alarm.ask(lambda actor: actor.schedule(time, "ring"), timeout=60)


async def wait_for_repetition(sim, time):
    alarm = sim.node("app").spawn(Alarm, rings=2)
    await alarm.ask(lambda actor: actor.schedule(0, "ring", every=time), timeout=60)


async def wait_for_receive_timeout(sim, time):
    alarm = sim.node("app").spawn(Alarm)
    await alarm.ask(lambda actor: actor.set_receive_timeout(time), timeout=60)


async def wait_for_shutdown_time(sim, time):
    class Limited(NeverStops, shutdown=time):
        pass

    actor = sim.node("app").spawn(Limited)
    await asyncio.sleep(0.001)
    actor.stop()
    await actor.wait_stopped()


async def wait_for_second_child(sim, time):
    has_started = asyncio.Event()

    class Second(Actor):
        def started(self):
            has_started.set()

    sim.node("app").spawn(Supervisor, [Child(NeverReady), Child(Second)], start_timeout=time)
    await has_started.wait()


async def wait_for_stop(sim, time):
    with pytest.raises(TimeoutError):
        await sim.node("app").spawn(Actor).wait_stopped(time)


async def wait_for_seed(sim, time):
    with pytest.raises(ClusterUnreachable):
        await sim.node("app").cluster.join("sim://absent", time)


# Each waits for as long as its duration says. Its key is what an error has to name.
WAITS = {
    "delay_s": wait_for_timer,
    "every": wait_for_repetition,
    "set_receive_timeout": wait_for_receive_timeout,
    "shutdown": wait_for_shutdown_time,
    "start_timeout": wait_for_second_child,
    "wait_stopped": wait_for_stop,
    "join": wait_for_seed,
}

# Each returns the seconds that its object has made of a duration.
SETTINGS = {
    "shutdown": lambda time: Child(Actor, shutdown=time).shutdown,
    "window": lambda time: OneForOne(window=time).window,
    "initial": lambda time: Backoff(initial=time).initial,
    "max": lambda time: Backoff(max=time).max,
}

# Each returns before its timeout, because the node "peer" responds.
CALLS = {
    "connect": lambda system, time: system.connect("sim://peer", time),
    "spawn_remote": lambda system, time: system.spawn_remote(
        "sim://peer", NeverReady, timeout=time
    ),
    "leave": lambda system, time: system.cluster.leave(time),
}


def call_peer(name, time):
    async def main(sim):
        sim.node("peer")
        system = sim.node("app")
        await system.cluster.join("sim://peer")
        await CALLS[name](system, time)

    Simulation().run(main)


@pytest.mark.parametrize("time", TWENTY_SECONDS, ids=repr)
@pytest.mark.parametrize("name", WAITS)
def test_a_wait_takes_as_long_with_each_form_of_a_duration(name, time):
    async def main(sim):
        await WAITS[name](sim, time)
        assert round(sim.time()) == 20

    Simulation().run(main)


@pytest.mark.parametrize("time", INVALID, ids=repr)
@pytest.mark.parametrize("name", WAITS)
def test_a_wait_names_itself_when_it_rejects_a_duration(name, time):
    async def main(sim):
        with pytest.raises(ConfigError, match=name):
            await WAITS[name](sim, time)

    Simulation().run(main)


@pytest.mark.parametrize("time", TWENTY_SECONDS, ids=repr)
@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_keeps_each_form_of_a_duration_as_seconds(name, time):
    assert SETTINGS[name](time) == 20


@pytest.mark.parametrize("time", [*INVALID, -1], ids=repr)
@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_names_itself_when_it_rejects_a_duration(name, time):
    with pytest.raises(ConfigError, match=name):
        SETTINGS[name](time)


@pytest.mark.parametrize("time", [*TWENTY_SECONDS, None, math.inf], ids=repr)
@pytest.mark.parametrize("name", CALLS)
def test_a_call_to_a_peer_takes_each_form_of_a_timeout(name, time):
    call_peer(name, time)


@pytest.mark.parametrize("time", INVALID, ids=repr)
@pytest.mark.parametrize("name", CALLS)
def test_a_call_to_a_peer_names_itself_when_it_rejects_a_timeout(name, time):
    with pytest.raises(ConfigError, match=name):
        call_peer(name, time)


@pytest.mark.parametrize("name", ["heartbeat_s", "busy_s", "connect_s"])
def test_the_settings_of_links_ask_for_a_number(name):
    with pytest.raises(ConfigError, match=f"{name}='20s'.*a number of seconds"):
        LinkSettings(**{name: "20s"})


def test_a_negative_delay_is_still_a_value_error():
    async def main(sim):
        with pytest.raises(ValueError, match="at least 0"):
            await wait_for_timer(sim, -1)

    Simulation().run(main)


@pytest.mark.parametrize("time", [math.inf, Fraction(1, 2), True], ids=repr)
def test_a_number_of_any_type_is_kept(time):
    assert OneForOne(window=time).window is time


def test_a_join_without_a_limit_waits_for_its_seed():
    async def main(sim):
        cluster = sim.node("app").cluster
        joining = asyncio.create_task(cluster.join("sim://late", None))
        await asyncio.sleep(60)
        sim.node("late")
        await joining
        assert len(cluster.members) == 2

    Simulation().run(main)


class Dialer(Actor):
    async def receive(self, endpoint, sender):
        self.set_receive_timeout("1h")
        peer = await self.system.connect(endpoint, timedelta(minutes=1))
        return peer.name


@pytest.mark.system
async def test_an_actor_in_a_process_takes_durations():
    async with (
        ActorSystem("peer", bind="tcp://127.0.0.1:0") as peer,
        ActorSystem("app", ask_timeout="1min") as system,
    ):
        dialer = system.spawn(Dialer, dispatcher="process")
        assert await dialer.ask(f"tcp://{peer.endpoint}") == "peer"
