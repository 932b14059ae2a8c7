"""Last hooks that queue for one connection, and the stops that must not wait for them."""

import asyncio
import math

import pytest

from holon_actors import handler
from tests.actors.keyed.tallies import Tally, ask_all, simulate, start_node

pytestmark = pytest.mark.slow

KEYS = [f"key-{number}" for number in range(300)]
SAVE_S = 0.1  # All keys together take three times the default limit of a stop.


class Database(dict):
    """Makes one save at a time. The saves of the keys in `stuck` never end."""

    def __init__(self, save_s=SAVE_S, stuck=()):
        self.save_s = save_s
        self.stuck = stuck
        self.connection = asyncio.Lock()
        self.queued_count = 0
        self.queued_max = 0

    async def save(self, key, total):
        if key in self.stuck:
            await asyncio.Event().wait()
        self.queued_count += 1
        self.queued_max = max(self.queued_max, self.queued_count)
        try:
            async with self.connection:
                await asyncio.sleep(self.save_s)
                self[key] = total
        finally:
            self.queued_count -= 1


class QueuedTally(Tally):
    async def save(self):
        await self.database.save(self.key, self.total)


class StrictTally(QueuedTally, shutdown=10):
    pass


class SlowTally(Tally):
    """Takes between 0 and 7 seconds to save, and waits for no other actor."""

    async def save(self):
        await asyncio.sleep(KEYS.index(self.key) % 8)
        await super().save()


async def fill(sim, cls, database, keys=KEYS, **options):
    """Start a voter and a host, on which each key has an unsaved total of 1."""
    voter = await start_node(sim, "voter", ["voter"])
    await start_node(sim, "old", ["voter"], cls, database, **options)
    await ask_all(voter, Tally.add(1), keys)
    return voter


async def shut_down(sim, timeout_s=100):
    """Shut the host down, and return how long that has taken."""
    began_at = sim.time()
    await sim.node("old").shutdown(timeout_s, drain=True)
    return sim.time() - began_at


def test_a_join_stops_a_window_of_keys_at_a_time_and_loses_no_save():
    async def main(sim):
        database = Database()
        voter = await fill(sim, QueuedTally, database)
        await start_node(sim, "new", ["voter"], QueuedTally, database)
        await asyncio.sleep(2)
        # The keys whose turn has not come are still served.
        assert (await ask_all(voter, Tally.locate(), KEYS)).count("old") > 170
        await asyncio.sleep(30)
        assert 120 < (await ask_all(voter, Tally.locate(), KEYS)).count("new") < 180
        assert await ask_all(voter, Tally.add(0), KEYS) == [1] * len(KEYS)
        assert 48 <= database.queued_max <= 70
        database.save_s = 0

    simulate(main)


def test_the_queue_of_a_join_stays_short_if_saves_wait_beyond_the_default_limit():
    async def main(sim):
        database = Database(save_s=0.5)
        voter = await fill(sim, QueuedTally, database)
        await start_node(sim, "new", ["voter"], QueuedTally, database)
        await asyncio.sleep(100)
        assert database.queued_max <= 70
        assert 120 < (await ask_all(voter, Tally.locate(), KEYS)).count("new") < 180
        assert await ask_all(voter, Tally.add(0), KEYS) == [1] * len(KEYS)
        database.save_s = 0

    simulate(main)


class PatientTally(QueuedTally, shutdown=1000):
    pass


def test_hooks_that_hang_within_their_own_limit_do_not_hold_up_a_join():
    async def main(sim):
        voter = await fill(sim, PatientTally, Database(stuck=KEYS))
        await start_node(sim, "new", ["voter"], PatientTally, Database(save_s=0))
        await asyncio.sleep(35)
        fresh_keys = [f"fresh-{number}" for number in range(100)]
        assert (await ask_all(voter, Tally.locate(), fresh_keys)).count("new") > 35
        sim.crash("old")

    simulate(main)


class UnevenTally(Tally, shutdown=120):
    """Takes between 20 and 25 seconds to save, and waits for no other actor."""

    async def save(self):
        await asyncio.sleep(20 + KEYS.index(self.key) % 6)
        await super().save()


def test_a_join_stops_further_keys_beside_slow_hooks_with_a_declared_limit():
    async def main(sim):
        database = {}
        await fill(sim, UnevenTally, database)
        await start_node(sim, "new", ["voter"], UnevenTally, database)
        await asyncio.sleep(48)
        assert len(database) > 155
        sim.crash("old")

    simulate(main)


@pytest.mark.parametrize("cause", ["shutdown", "idle_timeout", "max_active"])
def test_the_default_limit_cancels_no_save_while_their_queue_moves(cause):
    async def main(sim):
        database = Database()
        limits = {"idle_timeout": {"idle_timeout": 5}, "max_active": {"max_active": 1}}
        await fill(sim, QueuedTally, database, **limits.get(cause, {}))
        if cause == "shutdown":
            await shut_down(sim)
        else:
            await asyncio.sleep(45)
        assert len(database) == len(KEYS) - (cause == "max_active")
        assert database.queued_max > 280, "only a join may put stops off"

    simulate(main)


def test_a_declared_limit_is_exact():
    async def main(sim):
        database = Database()
        await fill(sim, StrictTally, database)
        assert await shut_down(sim) < 12
        assert len(database) == pytest.approx(10 / SAVE_S, abs=2)

    simulate(main)


def test_a_queue_gets_two_minutes_at_most():
    async def main(sim):
        database = Database(save_s=1)
        await fill(sim, QueuedTally, database, KEYS[:140])
        assert await shut_down(sim, 1000) < 123
        assert len(database) == pytest.approx(120, abs=1)

    simulate(main)


def test_a_hook_that_hangs_beside_quick_ones_gets_ten_seconds():
    async def main(sim):
        database = Database(save_s=0.01, stuck=KEYS[:1])
        await fill(sim, QueuedTally, database)
        assert 10 <= await shut_down(sim) < 12
        assert len(database) == len(KEYS) - 1

    simulate(main)


def test_slow_hooks_that_do_not_queue_run_together_in_a_shutdown():
    async def main(sim):
        database = {}
        await fill(sim, SlowTally, database)
        assert await shut_down(sim, 16) < 8
        assert len(database) == len(KEYS)

    simulate(main)


def test_keys_that_stop_for_idleness_do_not_hold_up_a_join():
    async def main(sim):
        database = Database()
        voter = await fill(sim, QueuedTally, database, idle_timeout=5)
        await asyncio.sleep(6)
        assert database.queued_count > 200
        await start_node(sim, "new", ["voter"], QueuedTally, database)
        await asyncio.sleep(2)
        fresh_keys = [f"fresh-{number}" for number in range(100)]
        assert (await ask_all(voter, Tally.locate(), fresh_keys)).count("new") > 30
        database.save_s = 0

    simulate(main)


class Alarm(Tally):
    @handler
    def wake_in(self, seconds: float, every: float | None) -> None:
        self.schedule(seconds, Tally.locate(), every=every)


@pytest.mark.parametrize(
    ("seconds", "every", "options", "cause"),
    [
        (60, None, {"idle_timeout": 5}, "it has had no message for idle_timeout=5"),
        (60, None, {"max_active": 1}, "its host has more than max_active=1 actors"),
        (60, None, {"idle_timeout": math.inf}, None),
        (2, None, {"idle_timeout": 5}, None),
        (60, 60, {"idle_timeout": 5}, None),
    ],
)
def test_a_single_timer_that_idleness_discards_is_reported_once(
    keyed_log, seconds, every, options, cause
):
    async def main(sim):
        system = await start_node(sim, "lone", ["lone"], Alarm, {}, **options)
        await ask_all(system, Alarm.wake_in(seconds, every))
        await asyncio.sleep(10)

    simulate(main)
    warnings = [text for text in keyed_log.messages if "never fires" in text]
    assert len(warnings) == (cause is not None)
    assert all(f"as {cause}, so its timer for Tally.locate, due in" in text for text in warnings)
