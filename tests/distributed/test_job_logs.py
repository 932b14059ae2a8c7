"""What tasks log reaches the job's log while they run."""

from __future__ import annotations

import asyncio
import logging

import pytest

from holon_actors import flow
from holon_actors.distributed import JobDetails, JobInfo, JobTimeout, JobTrace, LogLine
from holon_actors.distributed.client.api import LogReader
from holon_actors.distributed.coordinator.running_job import JobLog, lines_from
from tests.distributed.kit import run_cluster


@flow
async def export(steps: int) -> None:
    for step in range(steps):
        logging.getLogger("app").warning("step %d", step)
        await asyncio.sleep(10)


def test_the_lines_of_a_task_that_hangs_are_there_before_and_after_its_timeout():
    async def scenario(sim, coordinator):
        job = await coordinator.submit(export, 1, timeout=5)
        await asyncio.sleep(1)
        assert [line.text async for line in coordinator.logs(job.id)] == ["step 0"]
        with pytest.raises(JobTimeout):
            await job
        assert [line.text for line in (await coordinator.describe(job.id)).log] == ["step 0"]

    run_cluster(scenario, [export])


def test_following_yields_each_line_once_and_at_once_until_the_job_ends():
    async def scenario(sim, coordinator):
        job, began = await coordinator.submit(export, 3), sim.time()
        lines = coordinator.logs(job.id, follow=True)
        seen = [(line.text, round(sim.time() - began)) async for line in lines]
        assert seen == [("step 0", 0), ("step 1", 10), ("step 2", 20)]
        assert job.status == "done"

    run_cluster(scenario, [export])


def lines(*texts):
    return [LogLine(0.0, "INFO", "app", str(text)) for text in texts]


def read(reader, log):
    info, trace = JobInfo("a", "f", "running", 0, 1), JobTrace(0.0, 0.0, 0.0, 0, [])
    wanted = lines_from(reader.wanted, log.lines, log.count)
    return [line.text for line in reader.new_lines(JobDetails(info, trace, wanted, "", log.count))]


def test_a_reader_that_is_too_slow_is_told_how_many_lines_it_has_missed():
    log, reader = JobLog(), LogReader()
    log.add("w", lines("first"))
    assert read(reader, log) == ["first"]
    assert read(reader, log) == []
    log.add("w", lines(*range(1_200)))
    notice, *rest = read(reader, log)
    assert notice.endswith(": 200")
    assert rest == [str(number) for number in range(200, 1_200)]


@pytest.mark.parametrize("count", [1, 5])
def test_a_reader_begins_again_with_the_log_of_the_next_coordinator(count):
    log, reader = JobLog(), LogReader()
    log.add("w", lines("a", "b", "c"))
    read(reader, log)
    log = JobLog()
    log.add("w", lines(*range(count)))
    assert read(reader, log) + read(reader, log) == [str(number) for number in range(count)]


def test_a_log_of_long_lines_stays_small_enough_to_be_stored():
    log = JobLog()
    log.add("w", lines(*["x" * 4_000] * 500))
    assert (log.count, len(log.lines)) == (500, 50)
