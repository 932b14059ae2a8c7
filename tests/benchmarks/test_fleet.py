"""A job costs the store about the same in a fleet of any size. The counts are exact."""

from functools import cache

import pytest

from benchmarks import fleet

# Hosts of entities tell each other of each join, so the start of 32 takes minutes in one process.
pytestmark = pytest.mark.timeout(1_200)
measure = cache(fleet.measure)


def assert_is_flat(workload, engines):
    one, many = measure(workload, 1), measure(workload, engines)
    assert many.statements <= 2 * one.statements
    assert many.rows <= 15 * one.rows
    assert many.failed < 0.5


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("workload", ["slow", "trickle", "timers", "schedules"])
def test_a_job_costs_little_more_with_four_engines(workload):
    assert_is_flat(workload, 4)


LIMITS = ["limit", "rate", "large-limit", "step-limit", "step-rate"]


@pytest.mark.full
@pytest.mark.system
@pytest.mark.parametrize(
    "workload", ["slow", "trickle", "staged", "schedules", "stored-schedules", "entities", *LIMITS]
)
def test_a_job_costs_at_most_twice_the_statements_with_32_engines(workload):
    assert_is_flat(workload, 32)


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("workload", LIMITS)
def test_32_engines_keep_a_global_limit_in_use(workload):
    assert measure(workload, 32).per_second >= 0.95 * measure(workload, 1).per_second


@pytest.mark.full
@pytest.mark.system
def test_32_engines_delete_what_has_expired_with_hardly_more_than_their_idle_polls():
    busy = fleet.busy_statements(measure("retention", 32), measure("idle", 32))
    assert busy <= 2 * measure("retention", 1).statements


@pytest.mark.full
@pytest.mark.system
@pytest.mark.parametrize("workload", ["trickle", "step-limit", "step-rate", "many-schedules"])
def test_a_job_costs_at_most_three_times_the_statements_with_100_engines(workload):
    assert measure(workload, 100).statements <= 3 * measure(workload, 1).statements


@pytest.mark.system
def test_an_idle_engine_makes_about_as_many_statements_in_a_large_fleet():
    assert measure("idle", 32).statements <= 1.1 * measure("idle", 1).statements


@pytest.mark.slow
def test_engines_do_not_race_to_delete_what_has_expired():
    assert measure("retention", 4).failed < 0.05


@pytest.mark.slow
def test_the_command_prints_the_counts_of_each_fleet(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["fleet", "--only", "idle", "--engines", "1,2"])
    monkeypatch.setattr("logging.disable", lambda level: None)
    fleet.main()
    _, *lines = capsys.readouterr().out.splitlines()
    expected = [["idle", str(size), f"{measure('idle', size).statements:.2f}"] for size in (1, 2)]
    assert [line.split()[:3] for line in lines] == expected
