"""What a command says about a system whose event loop is blocked."""

from holon_actors.actors.admin import LoopBlocked, Stack
from holon_actors.cli.attach.connection import _blocker_text


def test_a_blocked_loop_without_a_stack_is_described_without_a_line():
    blocked = LoopBlocked("/user/ada", "Deposit", 2.0, Stack("loop"))
    text = "its event loop has been blocked for 2.0s by /user/ada handling Deposit"
    assert _blocker_text(blocked) == text
