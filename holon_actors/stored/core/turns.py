"""What a kind of strict turn decides. `turns.runner` carries the decisions out.

A *turn* is the run of one handler. A *strict* one takes effect once: the write that has its changes
also has rows of its own, such as the id of an ask, or the end of a stored message. A *checkpoint*
gives the changes so far to the key's next write. There is one at the end of the turn, and one for
each `save` before that.

The runner calls `admit` first. Unless that returns an ending, the handler runs. If it returns,
`finish` and the last checkpoint follow. If the handler or that checkpoint raises, `fail` follows.
"""

from typing import Any, Literal, NamedTuple, Protocol

from holon_actors.persistence.rows import Seeds, UsedId


class Report(NamedTuple):
    """A line for the log. `text` follows the key's address."""

    is_error: bool  # Otherwise it is a warning.
    text: str


class Ending(NamedTuple):
    """What follows a turn, or takes its place. The default is that nothing does."""

    # The ask gets `reply` once the store has all that the key has changed so far.
    is_answered: bool = False
    reply: Any = None
    refusal: BaseException | None = None  # The ask gets this error at once.
    # What has become of a stored message or a reminder, for the metrics.
    outcome: Literal["handled", "failed", "dead-letter"] | None = None
    report: Report | None = None
    needs_write: bool = False  # The kind has changed the key's rows outside of a checkpoint.


class StrictTurn(Protocol):
    """What the checkpoints need of the open strict turn."""

    @property
    def is_held(self) -> bool:
        """True for a `HeldTurn`."""
        ...

    @property
    def has_rows(self) -> bool:
        """True while the turn has rows left to add to a checkpoint."""
        ...

    @property
    def keeps_default(self) -> bool:
        """True if those rows also need a state in the store that equals the default."""
        ...

    @property
    def seeds(self) -> Seeds | None:
        """What the turn derives its random values from, if a repetition needs the same."""

    def add_rows(self, *, has_changes: bool) -> None:
        """Add the turn's rows to a checkpoint, which `has_changes` of the state or effects."""


class HeldTurn(StrictTurn, Protocol):
    """The turn in which a key takes part in transactions. It stays open until their outcome."""

    @property
    def is_in_handler(self) -> bool:
        """True while a handler runs."""
        ...

    def explain_wait(self) -> str:
        """Return what the key waits for."""
        ...


class TurnKind(StrictTurn, Protocol):
    """One attempt to handle one message. It does no I/O."""

    @property
    def message(self) -> Any:
        """What the handler gets, once the turn is admitted."""

    def admit(self, used: UsedId | None) -> Ending | None:
        """Return None if the handler is to run. `used` is an earlier use of the message's id."""

    def finish(self, result: Any, *, has_replied: bool) -> Ending:
        """Note that the handler has returned. The ending holds only if the checkpoint succeeds.

        A handler `has_replied` if it has called `reply`, `stash` or `unhandled`.
        """
        ...

    def fail(self, error: BaseException) -> Ending:
        """Note that the turn has failed, and that its unsaved changes are undone."""
        ...
