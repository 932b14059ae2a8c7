"""The requests of clients that show a system live, as `holon dashboard` does, and the replies.

Such a client asks about once a second, and gets only what has changed since. As in `messages`, the
replies have plain values. Points in time are those of the system's own clock, in seconds: unlike
ages, they do not change while nothing happens.
"""

from dataclasses import field
from typing import Any, ClassVar

from holon_actors.actors.kernel.message import message


@message(name="holon.admin.GetActorChanges")
class GetActorChanges:
    """Asks what has changed among the actors after `revision`; the reply is `ActorChanges`.

    0 asks for all actors. `table` is that of the last reply: an unknown one gets all actors, too.
    """

    revision: int = 0
    table: str = ""


@message(name="holon.admin.ActorChanges")
class ActorChanges:
    """The actors that have changed, as rows of plain values. Each starts with the actor's number.

    - `added`: number, number of the parent (0 for none), name, class with its module.
    - `changed`: number, state, unread messages, handled messages, restarts, class of the message
      that is being handled ("" for none), when its handler started, when the oldest unread message
      came. Without such a message these two are None. A remote child with a host has that last.
    - `removed`: numbers only.

    The part of `table` before the last dot is the same for all tables of a system, and of no other.
    `whole` means that all rows known before are void. `total` also counts actors beyond the limit
    of the table. `now` is the time on the system's clock, `took_s` how long the look took, and
    `counts` the system's statistics. `usage` has "cpu_s" and "memory_bytes" of the process.
    """

    table: str
    revision: int
    whole: bool
    now: float
    took_s: float
    total: int
    counts: dict[str, int]
    added: list[list[Any]] = field(default_factory=list)
    changed: list[list[Any]] = field(default_factory=list)
    removed: list[int] = field(default_factory=list)
    usage: dict[str, float] = field(default_factory=dict)


@message(name="holon.admin.FindActors")
class FindActors:
    """Asks for the paths of the actors whose class is one of `kinds`, such as
    "holon_actors.mesh.node_actor.NodeActor". The reply is a dictionary of lists, by class.
    """

    kinds: list[str]


@message(name="holon.admin.GetKeyed")
class GetKeyed:
    """Asks where the cluster's keyed actors run, and why messages wait; the reply is a dictionary.

    `name` selects one name, and `key` adds the details of one of its keys. Each other member gets
    `timeout_s` to reply. With `is_local`, the node describes only itself, for another node's reply.

    `busiest` adds so many running keys of each name, at most `BUSIEST_MAX`. The hosts first count
    their messages for `SAMPLE_S`, which delays the reply.
    """

    BUSIEST_MAX: ClassVar[int] = 1_000
    SAMPLE_S: ClassVar[float] = 1.0

    name: str | None = None
    key: str | None = None
    timeout_s: float = 2.0
    is_local: bool = False
    busiest: int = 0


@message(name="holon.admin.GetNodes")
class GetNodes:
    """Asks for the other nodes. The reply is a dictionary of "members" and "links", as in the
    reply to `GetFacts`. A member that is down `is_replaced` once a successor has joined.
    """


@message(name="holon.admin.GetLog")
class GetSystemLog:
    """Asks for the last log lines of the process numbered above `after`; the reply is
    `SystemLogPage`.

    If no client could attach to the system locally, lines are kept from the first request on.
    """

    after: int = 0


@message(name="holon.admin.LogLine")
class SystemLogLine:
    """A line of the log. `at` is in seconds since 1970. `blocking_flow` is the name of a flow if
    the line warns that this flow has blocked the event loop.
    """

    number: int
    at: float
    level: str
    logger: str
    text: str
    blocking_flow: str | None = None


@message(name="holon.admin.LogPage")
class SystemLogPage:
    """Lines of the log, oldest first."""

    lines: list[SystemLogLine]


@message(name="holon.admin.AskActor")
class AskActor:
    """Passes `question` on to the actor at `path`; the reply is `Asked`, which has the actor's
    reply in plain values, or `Refused`.

    Unlike `Deliver`, it takes a message, and so needs no pydantic to make one from a string.
    """

    path: str
    question: Any
    timeout_s: float = 5.0
