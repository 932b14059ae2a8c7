"""What a node's answer tells of the node."""

from __future__ import annotations

import pytest

from holon_actors.mesh.attempts import outcome_of
from holon_actors.mesh.balancing import Outcome
from holon_actors.serving import Code

COUNTS_AS = {
    Code.OK: Outcome.SUCCEEDED,
    Code.FAILED: Outcome.ERRED,
    Code.OUTCOME_UNKNOWN: Outcome.ERRED,
    Code.TIMED_OUT: Outcome.FAILED,
    Code.CANCELLED: Outcome.FAILED,  # by the node, as nobody else has waited for this answer
    Code.OVERLOADED: Outcome.REFUSED,
    Code.DRAINING: Outcome.REFUSED,
    # What the caller did wrong.
    Code.INVALID_INPUT: Outcome.REJECTED,
    Code.NOT_FOUND: Outcome.IGNORED,
    Code.REJECTED: Outcome.REJECTED,
    Code.KEY_IN_USE: Outcome.REJECTED,
    Code.KEY_REUSED: Outcome.REJECTED,
}


@pytest.mark.parametrize("code", Code)
def test_time_outs_and_losses_count_against_a_node_and_wrong_input_does_not(
    code: Code,
) -> None:
    assert outcome_of(code.value, None).outcome is COUNTS_AS[code]
