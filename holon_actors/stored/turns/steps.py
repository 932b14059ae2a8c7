"""Runs the code of a stored actor that is no turn: a concurrent call, a stream or a pipe.

A *step* is the code between two waits. Each step is stored or undone as a whole.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.state import State
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.turns.outputs import copy_contents

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance


class PipeSteps:
    """Runs the steps of a pipe. Its error is a message for the actor, and undoes nothing."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance

    def run(self, function: Callable[..., Any], /, *args: Any) -> Any:
        instance = self._instance
        if instance.cell.state in (State.STARTING, State.RESTARTING):
            instance.post_own_wake()  # A wake makes a checkpoint, and comes after a good start.
            return function(*args)
        if instance.cell.state is not State.RUNNING:
            return function(*args)  # The end of the actor decides what is stored.
        step = instance.transactions.begin_step(is_shared=False)
        try:
            return function(*args)
        finally:
            instance.transactions.end_step(step)


class CallSteps:
    """Runs the steps of one concurrent call or stream.

    A room may have a thousand streams, so their steps share one checkpoint. The first step of a
    stream does not. It often refuses its caller, and must not be blamed for the changes of others.
    """

    def __init__(self, transactions: Transactions, message: Any, is_stream: bool) -> None:
        self._transactions = transactions
        self._message = message
        self._is_stream = is_stream
        self._is_shared = False

    def run(self, function: Callable[..., Any], /, *args: Any) -> Any:
        step = self._transactions.begin_step(is_shared=self._is_shared)
        self._is_shared = self._is_stream
        try:
            return function(*args)
        except StopIteration:
            raise
        except Exception as error:
            copy_contents(error)
            self._transactions.fail_step(step, self._message, error)
            raise
        finally:
            self._transactions.end_step(step)
