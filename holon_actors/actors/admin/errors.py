"""The errors of attaching to a running system."""

from holon_actors.actors.errors import AttachError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.admin.errors.MessageRejected")
class MessageRejected(AttachError, ValueError):
    """A string describes no message that this system can deliver. Correct the string."""


@wire_named("holon_actors.actors.admin.errors.AttachClosed")
class AttachClosed(AttachError, ConnectionError):
    """The local system no longer responds, because it has ended or is ending.

    `reason` describes the evidence.
    """

    def __init__(self, system: str, reason: str) -> None:
        super().__init__(f"{system}: {reason}")
        self.system = system
        self.reason = reason
