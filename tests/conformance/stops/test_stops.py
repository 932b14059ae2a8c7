"""A planned stop loses nothing: each kind of server, in each situation of `scenarios.py`.

A *cell* of the table has what the caller gets, how often the flow runs, and when the server ends.
It runs in the simulation if that can show it, and otherwise as a command. A transfer and a deadline
run as commands too, as real sockets, exit codes and the log matter there.

"Stopping" in docs/deploy.md has the same rules for users.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

import pytest

from holon_actors.testing import Simulation
from tests.conformance.stops import commands, simulated
from tests.conformance.stops.scenarios import HELD, LEFT, RESULT, Column, Observed, play


@dataclass(frozen=True)
class Cell:
    caller_gets: str  # a pattern for `Observed.caller_got`
    runs: int = 1
    uses_timeout: bool = False  # The server waits for its whole drain timeout, and exits with 1.
    last_steps_s: float = 1.0  # the time that it may take after its work, or after that timeout
    warning: str | None = None  # a part of the first warning about the stop
    second_warning: str | None = None


def at_deadline(caller_gets: str, warning: str, last_steps_s: float = 1.0) -> Cell:
    return Cell(caller_gets, uses_timeout=True, last_steps_s=last_steps_s, warning=warning)


DONE = Cell(RESULT)
REJECTED = Cell("DRAINING", runs=0)  # The caller may retry.
UNREAD = Cell(LEFT, runs=0)

# The peer is dead.
STALLED = Cell("HttpServerUnreachable", warning="0 upload(s) and 1 response(s)")
STREAM_STALLED = replace(
    at_deadline("HttpServerUnreachable", "calls cancelled at the drain timeout: 1", last_steps_s=7),
    second_warning=STALLED.warning,
)
UNKNOWN = Cell("OutcomeUnknown")
NO_COORDINATOR = Cell("CoordinatorUnreachable")
NO_NODE = Cell("NodeUnreachable")
UNWRITTEN = at_deadline(LEFT, "may run again: 1 ", last_steps_s=11)
UNSTORED = at_deadline(HELD, "the drain timeout has expired", last_steps_s=6)

# The deadline passes.
CALL_CUT = at_deadline("CANCELLED", "calls cancelled at the drain timeout: 1")
TASK_CUT = replace(CALL_CUT, caller_gets="OutcomeUnknown")
ACTOR_CUT = at_deadline("ActorStopped", "their shutdown time: /user/clerk")
MESSAGE_CUT = at_deadline(LEFT, "may run again: 1 still running")
STEP_CUT = at_deadline(LEFT, "steps of 1 job(s) are stopped")

# The manual states this limit: gRPC does not show its transfers, so a stop cannot wait for them.
LOST = Cell("OUTCOME_UNKNOWN|CANCELLED")
UPLOAD_LOST = replace(LOST, runs=0)

# fmt: off
TABLE = {
    #                  idle  running  sending  receiving    dead peer       deadline
    "http":           (DONE, DONE,    DONE,    REJECTED,    STALLED,        CALL_CUT),
    "http-processes": (DONE, DONE,    DONE,    REJECTED,    STALLED,        CALL_CUT),
    "http-stream":    (DONE, DONE,    DONE,    REJECTED,    STREAM_STALLED, CALL_CUT),
    "grpc":           (DONE, DONE,    LOST,    UPLOAD_LOST, LOST,           CALL_CUT),
    "mesh":           (DONE, DONE,    DONE,    DONE,        UNKNOWN,        TASK_CUT),
    "worker":         (DONE, DONE,    DONE,    DONE,        UNKNOWN,        TASK_CUT),
    "coordinator":    (DONE, DONE,    DONE,    DONE,        NO_COORDINATOR, TASK_CUT),
    "host":           (DONE, DONE,    DONE,    DONE,        NO_NODE,        ACTOR_CUT),
    "at-least-once":  (DONE, DONE,    DONE,    UNREAD,      UNWRITTEN,      MESSAGE_CUT),
    "exactly-once":   (DONE, DONE,    DONE,    UNREAD,      UNWRITTEN,      MESSAGE_CUT),
    "redis":          (DONE, DONE,    DONE,    UNREAD,      UNWRITTEN,      MESSAGE_CUT),
    "durable":        (DONE, DONE,    DONE,    UNREAD,      UNSTORED,       STEP_CUT),
}
# fmt: on
CELLS = {
    (row, column): cell
    for row, cells in TABLE.items()
    for column, cell in zip(Column, cells, strict=True)
}

SIMULATED_DRAIN_S = 30.0
# A real timeout that must not expire is long, and a real stop gets slack for a busy machine.
LONG_DRAIN_S = 600.0
SLACK_S = 30.0
STOP_WARNING = re.compile(r".* WARNING .*(?:drain|cut off|may be lost).*")


def is_simulated(row: str, column: Column) -> bool:
    return row in simulated.ROWS and column in simulated.ROWS[row].columns


def list_real_cells() -> list:
    """Return the cells that run as commands. The gate has one for each row."""
    cases = []
    for row, column in CELLS:
        if is_simulated(row, column) and column not in (Column.SENDING, Column.DEADLINE):
            continue
        service = commands.ROWS[row].service
        marks = [pytest.mark.system if service is None else pytest.mark.services(service)]
        gate_column = Column.DEADLINE if row in simulated.ROWS else Column.RUNNING
        if column is not gate_column:
            marks.append(pytest.mark.full)
        cases.append(pytest.param(row, column, marks=marks))
    return cases


def check(observed: Observed, cell: Cell, waited_s: float, slack_s: float = 0.0) -> None:
    """Compare a stop with its cell. `waited_s` is how long the server had a reason to wait."""
    assert re.fullmatch(cell.caller_gets, observed.caller_got)
    assert observed.runs == cell.runs
    assert observed.stop_s <= waited_s + cell.last_steps_s + slack_s
    if cell.uses_timeout:
        assert observed.stop_s >= waited_s - 0.1


@pytest.mark.slow
@pytest.mark.parametrize(("row", "column"), [place for place in CELLS if is_simulated(*place)])
def test_a_simulated_server_stops_as_its_cell_says(row, column, monkeypatch):
    async def scenario(sim):
        async with simulated.ROWS[row](SIMULATED_DRAIN_S, sim, monkeypatch) as deployment:
            return await play(column, deployment)

    cell = CELLS[row, column]
    observed = Simulation(1).run(scenario)
    check(observed, cell, SIMULATED_DRAIN_S if cell.uses_timeout else column.work_s)


@pytest.mark.timeout(300)  # The first test with Kafka also downloads and starts its broker.
@pytest.mark.parametrize(("row", "column"), list_real_cells())
async def test_a_command_stops_as_its_cell_says(row, column, request):
    cell = CELLS[row, column]
    drain_s = column.work_s + 1 if cell.uses_timeout else LONG_DRAIN_S
    async with commands.ROWS[row](drain_s, request.getfixturevalue) as command:
        observed = await play(column, command)

    check(observed, cell, drain_s if cell.uses_timeout else column.work_s, SLACK_S)
    assert command.exit_code == (1 if cell.uses_timeout else 0)
    warnings = STOP_WARNING.findall(command.log)
    expected_parts = [part for part in (cell.warning, cell.second_warning) if part is not None]
    assert len(warnings) == len(expected_parts), warnings
    for part, warning in zip(expected_parts, warnings, strict=True):
        assert part in warning
