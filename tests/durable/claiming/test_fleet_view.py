"""What an engine concludes from the leases of its fleet, without a store."""

import math

import pytest

from holon_actors.durable.claiming import Fleet
from holon_actors.durable.claiming.plan import SMALL_FLEET
from holon_actors.persistence.rows import Lease, keys
from holon_actors.storage.store import Row

NOW = 1_000.0
LEASE_S = 10.0
LARGE_FLEET = ["own", *(f"peer-{number}" for number in range(SMALL_FLEET))]


def lease_row(engine, until=NOW + LEASE_S):
    lease = Lease(
        engine=engine,
        started_at=1.0,
        until=until,
        lease_s=LEASE_S,
        process=None,
        flows=[],
        labels=[],
        missing_labels=[],
        capabilities={},
    )
    return Row(key=keys.lease(engine), stamp=1, value=lease.packed())


def change_row(number):
    return Row(key=keys.LEASES_CHANGED, stamp=0, value=bytes([number]))


def no_exit(lease):
    return False


def fleet_of(engines):
    fleet = Fleet("own", lambda: 0.0, is_search_costly=True)
    fleet.reads.note_join(change_row(1))
    fleet.apply(fleet.survey([*map(lease_row, engines)], NOW, math.inf, no_exit))
    return fleet


def ranges_of(fleet):
    return fleet.reads.ranges(NOW, fleet.holders, fleet.peers, no_exit)


@pytest.mark.parametrize(
    ("until", "reachable_s", "has_exited", "dead"),
    [
        (NOW + 1, math.inf, False, []),
        (NOW, LEASE_S, False, ["peer"]),
        (NOW - 60, LEASE_S - 1, False, []),
        (NOW + 1, 0.0, True, ["peer"]),
    ],
)
def test_another_engine_is_dead_if_it_has_exited_or_could_have_renewed_its_expired_lease(
    until, reachable_s, has_exited, dead
):
    rows = [lease_row("own", until), lease_row("peer", until)]
    survey = fleet_of([]).survey(rows, NOW, reachable_s, lambda lease: has_exited)
    assert [lease.engine for lease in survey.dead.values()] == dead


def test_a_stopped_engine_stays_a_peer_until_the_survey_is_applied():
    fleet = fleet_of(["own", "peer"])
    survey = fleet.survey([lease_row("own")], NOW, math.inf, no_exit)
    assert [lease.engine for lease in survey.stopped] == ["peer"]
    assert len(fleet.peers.leases) == 2
    assert fleet.apply(survey)
    assert [lease.engine for lease in fleet.peers.leases] == ["own"]


def test_the_jobs_of_a_dead_engine_are_orphans_only_once_its_lease_is_deleted():
    def searches_its_jobs():
        fleet.orphans.expect()
        gaps = fleet.orphans.ranges(fleet.holders)
        return any(gap.start <= keys.owned("peer") < gap.end for gap in gaps)

    fleet = fleet_of(["own", "peer"])
    survey = fleet.survey([lease_row("own"), lease_row("peer", NOW)], NOW, math.inf, no_exit)
    fleet.apply(survey)
    assert not searches_its_jobs()
    fleet.note_deleted(*survey.dead.values())
    assert searches_its_jobs()


@pytest.mark.parametrize(
    ("change", "next_lease_rows", "reads_all"),
    [
        (1, [lease_row("peer-0")], False),
        (2, [lease_row("peer-0")], True),
        (1, [lease_row("peer-0", NOW + 1)], True),
        (1, [], True),
    ],
)
def test_a_large_fleet_reads_one_lease_until_a_lease_changes_or_that_one_is_late(
    change, next_lease_rows, reads_all
):
    fleet = fleet_of(LARGE_FLEET)
    ranges = ranges_of(fleet)
    assert ranges[1:] == [keys.only(keys.lease("peer-0"))]
    assert (
        fleet.reads.is_outdated(ranges, [[change_row(change)], next_lease_rows], NOW) == reads_all
    )
    assert (keys.under(keys.LEASES) in ranges_of(fleet)) == reads_all
