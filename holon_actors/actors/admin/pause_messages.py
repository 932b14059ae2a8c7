"""The requests that pause an actor, read its mailbox, and let it handle one message at a time."""

from dataclasses import field
from typing import Any

from holon_actors.actors.kernel.message import message


@message(name="holon.admin.PauseActor")
class PauseActor:
    """Pauses the actor at `path`; the reply is `MailboxPage`, or `Refused`.

    The actor finishes its current message first. `for_s` seconds after the last request for the
    actor the pause ends by itself, as a client may never come back.
    """

    path: str
    for_s: float = 600.0


@message(name="holon.admin.ResumeActor")
class ResumeActor:
    """Ends a pause; the reply is `Done`, also if the actor was not paused."""

    path: str


@message(name="holon.admin.ReadMailbox")
class ReadMailbox:
    """Asks for the unread messages of an actor, paused or not; the reply is `MailboxPage`.

    `with_content` adds each message in plain values.
    """

    path: str
    limit: int = 20
    with_content: bool = False


@message(name="holon.admin.UnreadMessage")
class UnreadMessage:
    """An unread message. `verb` is "tell", "ask" or "signal", and `sender` a path or "-"."""

    verb: str
    sender: str
    text: str
    content: Any = None


@message(name="holon.admin.MailboxPage")
class MailboxPage:
    """The first unread messages of an actor, in the order of handling.

    `total` counts all unread messages. `current` is the class of the current message, or None.
    """

    path: str
    paused: bool
    total: int
    current: str | None = None
    messages: list[UnreadMessage] = field(default_factory=list)


@message(name="holon.admin.StepActor")
class StepActor:
    """Lets a paused actor handle one message, and waits at most `timeout_s` seconds for its end.

    The reply is `Stepped` or `Refused`.
    """

    path: str
    timeout_s: float = 5.0


@message(name="holon.admin.Stepped")
class Stepped:
    """The message that a paused actor has handled, or None if there was none.

    `outcome` is "handled", "failed ValueError: ..." or, if the handler has not ended in time,
    "running". `left` counts the unread messages.
    """

    message: str | None
    outcome: str
    left: int
