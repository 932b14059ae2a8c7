"""What Holon reports while a stop waits for the calls of concurrent methods."""

import asyncio
import math

import pytest

from holon_actors import Actor, ActorStopped, ActorSystem, AskTimeout, handler
from tests.actors.kernel.couriers import Courier
from tests.actors.kernel.scene import in_places
from tests.actors.kit import virtual

ENDINGS = {
    "stop": lambda ref: ref.stop(),
    "draining stop": lambda ref: ref.stop(drain=True),
    "shutdown": lambda ref: asyncio.ensure_future(ref.system.shutdown(math.inf, drain=False)),
    "draining shutdown": lambda ref: asyncio.ensure_future(ref.system.shutdown(None, drain=True)),
}
each_ending = pytest.mark.parametrize("ending", ENDINGS)


class Sleeper(Actor):
    @handler(concurrent=2)
    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class LongSleeper(Sleeper, shutdown=100):
    pass


async def end_during_calls(cls, ending, *seconds):
    async with ActorSystem() as system:
        sleeper = system.spawn(cls)
        for duration_s in seconds:
            sleeper.tell(cls.sleep(duration_s))
        await asyncio.sleep(0.1)
        _shutdown = ENDINGS[ending](sleeper)
        await sleeper.wait_stopped()


@pytest.mark.parametrize(
    ("ending", "count"), [*((ending, 2) for ending in ENDINGS), ("stop", 3), ("shutdown", 3)]
)
@virtual
async def test_a_stop_that_waits_long_warns_once_and_names_the_method(ending, count, caplog):
    await end_during_calls(Sleeper, ending, *[60] * count)
    (warning,) = caplog.messages
    assert "its calls of Sleeper.sleep" in warning
    assert "`shutdown=`" in warning


@each_ending
@virtual
async def test_calls_that_end_soon_or_within_their_declared_time_are_no_warning(ending, caplog):
    await end_during_calls(Sleeper, ending, 4)
    await end_during_calls(LongSleeper, ending, 60)
    assert not caplog.messages


@pytest.mark.parametrize("drain", [False, True])
@virtual
async def test_an_ask_that_a_stop_withholds_says_what_the_stop_waits_for(drain):
    async with ActorSystem() as system:
        sleeper = system.spawn(Sleeper)
        sleeper.tell(Sleeper.sleep(4))
        await asyncio.sleep(0.1)
        sleeper.stop(drain=drain)
        with pytest.raises(AskTimeout, match=r"about to stop .* until Sleeper\.sleep has ended"):
            await sleeper.ask(Sleeper.sleep(0), 1)


@in_places("loop", "process", "remote loop")
async def test_a_call_whose_own_task_is_cancelled_reports_no_restart(place, scene):
    courier = scene.spawn("courier", place, Courier)
    with pytest.raises(ActorStopped, match=r"its call of Courier\.give_up was cancelled"):
        await courier.ask(Courier.give_up())
    assert await courier.ask(Courier.deliver("a")) == "a"
    assert "last hook" not in scene.notes
