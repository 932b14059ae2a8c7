"""The scenario of stored schedules: they are put, replaced and deleted while engines fire them."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from datetime import datetime
from functools import partial

from holon_actors import flow
from holon_actors.durable import ConfigError, DurableEngine, Schedule
from holon_actors.jobs import FINISHED
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import SECOND, Head, JobInput, keys, schedule_rows, time_of
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.referee import Referee

_UNKNOWN = object()


class ScheduleReferee(Referee):
    """Checks the rules of stored schedules on every commit."""

    def __init__(self, sim):
        super().__init__(sim)
        self.times = defaultdict(list)  # of the jobs, by schedule
        self.inputs = {}  # that each schedule has to have by now; None if it has to be gone
        self.serial = set()  # the schedules that never have `overlap`

    def stored_schedule(self, name):
        return schedule_rows.schedule_in(self.table.rows.get(schedule_rows.stored_key(name)))

    def _observe(self, writes):
        applied = super()._observe(writes)
        for write, is_applied in zip(writes, applied, strict=True):
            if is_applied and write.key[:1] in (schedule_rows.STORED, keys.SCHEDULES):
                for key, value in write.puts:
                    if key.startswith(b"j") and key.endswith(b"\x00h"):
                        self._job_created(Head.of(value), dict(write.puts))
        for name, wanted in self.inputs.items():
            if wanted is not _UNKNOWN:
                is_there = self.stored_schedule(name) is not None
                self.require(is_there == (wanted is not None), f"{name} is not as acknowledged")
        return applied

    def _job_created(self, head, puts):
        name, _, moment = head.id.partition("@")
        time = time_of(datetime.fromisoformat(moment).timestamp())
        self.require(time not in self.times[name], f"{head.id} is created twice")
        self.times[name].append(time)
        if name in self.serial:
            others = [each.id for each in self.unfinished if each.id.startswith(f"{name}@")]
            self.require(not others, f"{head.id} overlaps {others}")
        self.heads[head.id] = head
        given = values.load_plain(JobInput.of(puts[keys.job_input(head.id)]).value)
        wanted = self.inputs.get(name, _UNKNOWN)
        self.require(wanted in (_UNKNOWN, given), f"{head.id} has the input {given}, not {wanted}")


@flow
async def tick(given: int) -> None:
    await asyncio.sleep((0.0, 0.3, 1.5)[given % 3])


def _pick(sim, *choices):
    return choices[sim.draw("schedules", len(choices))]


async def random_schedules(sim):
    """Put and delete schedules under faults, and check that each time gets one job or is missed."""
    referee = ScheduleReferee(sim)
    pick = partial(_pick, sim)
    # With a short retention, the id of a job does not protect its time for long.
    cluster = Cluster(sim, referee, [tick], retention=pick(0.001, 0.001, 5))
    nodes = [f"node-{at}" for at in range(pick(1, 2, 3))]
    seconds = pick(4, 8)
    with referee.watching_the_log():
        for node in nodes:
            cluster.start(node)
        await asyncio.sleep(0.01)
        steady = {"every": 1, "catchup": pick("all", "latest", "skip"), "overlap": pick(0, 1) == 1}
        await cluster.client.put_schedule(Schedule("tick", name="steady", input=0, **steady))
        first = referee.stored_schedule("steady").decided
        referee.serial.update(() if steady["overlap"] else ["steady"])
        await asyncio.gather(
            _replace(cluster, steady, seconds),
            _put_and_delete(cluster, "own", seconds, is_alone=True),
            *(_put_and_delete(cluster, "shared", seconds, is_alone=False) for _ in range(2)),
            *([_declare_at_times(cluster, seconds)] if pick(False, True) else []),
            *([cluster.disturb(seconds)] if pick(False, True, True, True) else []),
        )
        await _check_steady(cluster, first)
        await _check_deleted(cluster, nodes)
    referee.check()


async def _replace(cluster, options, seconds):
    """Give a schedule other inputs and keys, but the same times."""
    sim, client = cluster.sim, DurableEngine(cluster.sim.store())
    end = sim.time() + seconds
    while sim.time() < end:
        given, key = cluster.pick(0, 1, 2), cluster.pick(None, "a")
        cluster.referee.inputs["steady"] = _UNKNOWN
        schedule = Schedule("tick", name="steady", input=given, key=key, tags=key, **options)
        await patiently(client.put_schedule, schedule)
        cluster.referee.inputs["steady"] = given
        await asyncio.sleep(cluster.pick(0.2, 1, 2))


async def _put_and_delete(cluster, name, seconds, *, is_alone):
    sim, pick, client = cluster.sim, cluster.pick, DurableEngine(cluster.sim.store())
    inputs = cluster.referee.inputs if is_alone else {}
    end = sim.time() + seconds
    while sim.time() < end:
        given = pick(None, None, 0, 1, 2)
        before, inputs[name] = inputs.get(name), _UNKNOWN
        with suppress(*(() if is_alone else (ConfigError,))):  # an engine declares it
            if given is None:
                was_there = await client.delete_schedule(name)
                assert not is_alone or was_there == (before is not None)
            else:
                options = {"catchup": pick("all", "latest", "skip"), "overlap": pick(True, False)}
                schedule = Schedule("tick", name=name, every=pick(0.5, 1), input=given, **options)
                await patiently(client.put_schedule, schedule)
        inputs[name] = given
        await asyncio.sleep(pick(0.001, 0.1, 0.7, 2))


async def _declare_at_times(cluster, seconds):
    """Let the engines that start in some periods declare a schedule that clients store too."""
    declared = Schedule(tick, name="shared", every=1, input=0, catchup="all", overlap=True)
    for _ in range(2):
        for schedules in ([declared], []):
            cluster._options["schedules"] = schedules
            await asyncio.sleep(seconds / 4)


async def _check_steady(cluster, first):
    referee, sim = cluster.referee, cluster.sim
    referee.inputs["steady"] = _UNKNOWN
    old = referee.stored_schedule("steady")
    options = {"catchup": old.catchup, "overlap": old.overlap}
    await cluster.client.put_schedule(Schedule("tick", name="steady", every=1, input=0, **options))
    now = time_of((await sim.store().read([])).now)
    end = sim.time() + 120
    while (schedule := referee.stored_schedule("steady")).decided < now:
        referee.check()
        assert sim.time() < end, f"the schedule does not advance: {schedule}"
        await asyncio.sleep(1)
    due = schedule.decided // SECOND - first // SECOND
    jobs = len(referee.times["steady"])
    referee.check()
    assert jobs + schedule.missed == due, f"{due} times, {jobs} jobs, {schedule.missed} missed"
    assert schedule.catchup != "all" or not schedule.missed


async def _check_deleted(cluster, nodes):
    referee = cluster.referee
    for node in nodes:
        await cluster.stop(node)
    await asyncio.sleep(10)
    for name in ("steady", "own", "shared"):
        referee.inputs[name] = _UNKNOWN
        await cluster.client.delete_schedule(name)
        referee.inputs[name] = None
    cluster.start(nodes[0])
    await asyncio.sleep(100)
    assert all(head.status in FINISHED for head in referee.heads.values()), "jobs do not end"
    await cluster.stop(nodes[0])
    left = [key for key in referee.table.rows if key[:1] in b"cry"]
    assert not left, f"rows are left after the deletion: {left}"
