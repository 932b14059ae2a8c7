"""What the parts of a job in memory may ask of that job, which is a `JobRun`.

To *release* a job is to give it back to the store, from where any engine can take it. A step *needs
a slot* while it holds one of the engine's, or waits for nothing else.
"""

from typing import Protocol

from holon_actors.durable.host.journal import Journal
from holon_actors.durable.replay import Pause, Permit, StepCall
from holon_actors.persistence.rows import Head


class RunningJob(Protocol):
    """A job in memory, as its steps, its children and its inbox use it."""

    head: Head
    journal: Journal
    is_closing: bool  # True once the job's code will not run again in this engine.

    def wake(self) -> None:
        """Have the job decide what comes next."""

    def pause(self, pause: Pause) -> None:
        """Pause the job when its steps in flight have finished."""

    def release(self, held_by: str | None = None) -> None:
        """Release the job when its steps in flight have finished, perhaps to wait for a limit."""

    def terminate(self) -> None:
        """Finish the job as cancelled, without its cleanup."""

    def leave_full_engine(self, held_by: str) -> None:
        """Release the job if none of its steps runs, and another engine has a free slot."""

    def add_permit(self, permit: Permit) -> None:
        """Keep the permit of a composition, which outlasts the step that asks for it."""

    def remove_permit(self, permit: Permit) -> None:
        """Forget the permit of a composition that has finished."""

    def count_needed_slots(self, change: int) -> None:
        """Note that one step more (1), or one less (-1), needs a slot."""

    def expect_step(self) -> None:
        """Put the next commit off until `note_step_arrived`, so that the step can share it."""

    def note_step_arrived(self) -> None:
        """Note that an expected step begins to pass its limits."""

    def note_step_finished(self, call: StepCall) -> None:
        """Note that the attempt of a step has finished, with or without a result."""
