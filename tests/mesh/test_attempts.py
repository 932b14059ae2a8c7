"""What a node's answer tells of the node."""

from __future__ import annotations

import pytest

from holon_actors.mesh.attempts import outcome_of
from holon_actors.mesh.balancing import HealthOutcome
from holon_actors.serving import Code

COUNTS_AS = {
    Code.OK: HealthOutcome.SUCCEEDED,
    Code.FAILED: HealthOutcome.ERRED,
    Code.OUTCOME_UNKNOWN: HealthOutcome.ERRED,
    Code.TIMED_OUT: HealthOutcome.FAILED,
    Code.CANCELLED: HealthOutcome.FAILED,  # by the node, as nobody else has waited for this answer
    Code.OVERLOADED: HealthOutcome.REFUSED,
    Code.DRAINING: HealthOutcome.REFUSED,
    # What the caller did wrong.
    Code.INVALID_INPUT: HealthOutcome.REJECTED,
    Code.NOT_FOUND: HealthOutcome.IGNORED,
    Code.REJECTED: HealthOutcome.REJECTED,
    Code.KEY_IN_USE: HealthOutcome.REJECTED,
    Code.KEY_REUSED: HealthOutcome.REJECTED,
}


@pytest.mark.parametrize("code", Code)
def test_time_outs_and_losses_count_against_a_node_and_wrong_input_does_not(
    code: Code,
) -> None:
    assert outcome_of(code.value, None).outcome is COUNTS_AS[code]
