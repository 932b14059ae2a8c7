"""When the watchdog kills a process, on a clock that the tests advance."""

from __future__ import annotations

import pytest

from holon_actors.cli.servers.heartbeat import CHECK_S, CLOSE_S, ProcessWatchdog, Verdict

TIMEOUT_S, LEASE_S, RENEWED_FOR_S = 30.0, 10.0, 300.0
HOUR_S = 3600.0


class Watched:
    def __init__(self, *, has_started: bool = True) -> None:
        self.watchdog = ProcessWatchdog(timeout_s=TIMEOUT_S)
        self.now = 1000.0
        if has_started:
            self.watchdog.note_heartbeat()
        self.watchdog.check(self.now)

    def run(self, seconds: float, *, beats: bool = False, renews: bool = False) -> Verdict:
        """Let time pass until the process is killed, and return the last verdict."""
        for _ in range(round(seconds / CHECK_S)):
            self.now += CHECK_S
            if beats:
                self.watchdog.note_heartbeat()
            if renews:
                self.watchdog.note_lease(LEASE_S, RENEWED_FOR_S)
            verdict = self.watchdog.check(self.now)
            if verdict in (Verdict.KILL_BLOCKED, Verdict.KILL_OVERDUE):
                break
        return verdict


def test_a_process_without_heartbeats_is_reported_and_then_killed() -> None:
    process = Watched()
    assert (process.run(4), process.watchdog.is_blocked) == (Verdict.KEEP, False)
    assert (process.run(25), process.watchdog.is_blocked) == (Verdict.KEEP, True)
    assert process.run(1) is Verdict.KILL_BLOCKED


def test_a_process_that_is_often_blocked_for_less_than_the_timeout_is_kept() -> None:
    process = Watched()
    for _ in range(10):
        assert process.run(TIMEOUT_S - 1) is Verdict.KEEP
        assert process.run(CHECK_S, beats=True) is Verdict.KEEP
        assert not process.watchdog.is_blocked


def test_a_slow_start_has_no_limit() -> None:
    process = Watched(has_started=False)
    assert (process.run(HOUR_S), process.watchdog.is_blocked) == (Verdict.KEEP, False)


def test_the_time_for_which_the_supervisor_was_suspended_does_not_count() -> None:
    process = Watched()
    process.watchdog.note_lease(LEASE_S, RENEWED_FOR_S)
    process.watchdog.expect_exit(1.0)
    process.now += HOUR_S
    assert process.run(2) is Verdict.KEEP
    assert (process.watchdog.is_blocked, process.watchdog.holds_lease) == (False, True)


def test_a_blocked_process_is_spared_until_its_lease_has_run_out() -> None:
    process = Watched()
    assert process.run(100, renews=True) is Verdict.SPARE
    assert process.run(LEASE_S - 1) is Verdict.SPARE
    assert process.run(2) is Verdict.KILL_BLOCKED


def test_a_long_lease_protects_a_process_only_while_it_would_be_renewed() -> None:
    process = Watched()
    process.watchdog.note_lease(HOUR_S, RENEWED_FOR_S)
    assert process.run(HOUR_S / 4, beats=True) is Verdict.KEEP
    assert process.run(RENEWED_FOR_S - 1) is Verdict.SPARE
    assert process.run(2) is Verdict.KILL_BLOCKED


@pytest.mark.parametrize("renews", [False, True])
def test_a_replaced_process_that_does_not_exit_is_killed_although_it_is_live(renews) -> None:
    process = Watched()
    process.watchdog.expect_exit(100.0)
    assert process.run(99 + CLOSE_S, beats=True, renews=renews) is Verdict.KEEP
    assert process.run(1, beats=True, renews=renews) is Verdict.KILL_OVERDUE


def test_a_replaced_process_that_is_blocked_does_not_get_its_whole_drain_timeout() -> None:
    process = Watched()
    process.watchdog.expect_exit(HOUR_S)
    assert process.run(TIMEOUT_S) is Verdict.KILL_BLOCKED


def test_a_lease_protects_a_blocked_process_in_a_reload_but_not_in_a_shutdown() -> None:
    process = Watched()
    process.watchdog.expect_exit(1.0)
    assert process.run(200, renews=True) is Verdict.SPARE
    process.watchdog.expect_exit(1.0, is_final=True)
    assert process.run(1 + CLOSE_S, renews=True) is Verdict.KILL_OVERDUE


def test_closing_resources_may_block_the_event_loop_for_a_limited_time() -> None:
    process = Watched()
    process.watchdog.note_closing()
    assert process.run(CLOSE_S - 1) is Verdict.KEEP
    assert process.run(1) is Verdict.KILL_OVERDUE
