"""The errors that a `TestEngine` raises."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon.JobStuck")
class JobStuck(HolonError, AssertionError):
    """A test waits for a job that does not finish. The message names what the job waits for."""


@wire_named("holon.InjectedError")
class InjectedError(HolonError, ConnectionError):
    """The error that `crash_test` has a step raise."""
