"""Thespian's interface on Holon's actors.

In a Thespian program, replace `from thespian.actors import *` by `from holon_actors.compat.thespian
import *`, and `thespian.troupe`, `thespian.transient` and `thespian.initmsgs` by the modules of the
same names here.

Thespian actors and Holon actors can run in the same system and exchange messages, so you can port
one class at a time. An `ActorAddress` is a Holon actor reference, and you can use any reference as
an address.

- `createActor` also accepts Holon actor classes. The return value of such an actor's handler is the
  reply to an `ask` from another Holon actor. To reply to a Thespian actor, call
  `self.reply(value)`.
- If your system is already a Holon system, `adapted(Account)` wraps a Thespian actor class for
  `spawn`. `ask` then returns the first message that the Thespian actor sends to `sender`.
- The layer's `ActorSystem(system)` accepts a running `holon_actors.blocking.ActorSystem`.
  Conversely, `ActorSystem().holon` is the Holon system in which the Thespian actors run.

With `simpleSystemBase`, all actors run on one thread of your program. As in Thespian, `tell`
returns when the actors are idle, and `ask` and `listen` return `None` as soon as no reply can
arrive any more. They do wait for a `WakeupMessage` that is due within their `timeout`. Once the
system also contains Holon actors, `ask` and `listen` wait for their full `timeout`.

With `multiprocQueueBase`, `multiprocTCPBase` or `multiprocUDPBase`, each actor runs in its own
process. The three behave identically in Holon. Messages are pickled, and only their receiver
unpickles them. A child inherits its creator's environment, directory, import path, `sys.argv` and
key of `multiprocessing`.

On every base, an actor handles the messages that were queued before an `ActorExitRequest`. Its
children then handle their own queued messages, and exit.

"Move from Thespian" in the manual has the main differences. These are the others:

- On Thespian's multiprocess bases, an actor with a `globalName` outlives the actor that created it.
  In Holon it is a child, and exits with it. Create it with `ActorSystem().createActor` instead.
- Thespian's simple base runs actors on the caller's thread. Holon runs them on a separate thread,
  so wakeups also fire between your calls.
- If a handler raises, Thespian attempts the message two or three times, depending on the base.
  Holon attempts it twice on the same instance, and then returns it to the sender as a
  `PoisonMessage`.
- If a capability is missing, the simple base's `createActor` returns an address that discards
  messages. Holon raises `NoCompatibleSystemForActor`.
- Thespian does not allow `self.send` or `self.createActor` in `__init__`. Holon allows both, and
  may hold the messages back until the constructor has returned.
- If the main process cannot import an actor's class, its capabilities are checked only once.
- In Thespian, an `ActorAddress` is not hashable. In Holon, you can use it as a dictionary key.
- If a troupe member dies while it handles a message, Thespian passes the message to the next
  member. Holon returns it as a `PoisonMessage` once two members have died on it.
- Without `logDefs`, Thespian configures logging. Holon leaves your logging configuration unchanged.

As in Thespian, `ask` returns the next message from any actor, which may be a late reply to an
earlier `ask`. Holon's own `ref.ask` matches each reply to its request.

The layer raises `UnsupportedByHolon` if you call `loadActorSource` or `registerSourceAuthority`,
form a convention with other systems, or return `ThespianWatch` from a handler. The error message
names the alternative. Calls that only subscribe to notifications about these features, such as
`notifyOnSourceAvailability`, do nothing.

You can import the message classes of these features, such as `ValidateSource`, `ValidatedSource`
and `LoadedSource`, but the layer never sends them. It does not reply to `Thespian_StatusReq`
either.
"""

from holon_actors.compat.thespian._adapter import adapted
from holon_actors.compat.thespian.actor import Actor, ActorTypeDispatcher, requireCapability
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.errors import (
    ActorSystemException,
    ActorSystemFailure,
    ActorSystemRequestTimeout,
    ActorSystemStartupFailure,
    InvalidActorAddress,
    InvalidActorSourceHash,
    InvalidActorSpecification,
    NoCompatibleSystemForActor,
    UnsupportedByHolon,
)
from holon_actors.compat.thespian.messages import (
    ActorExitRequest,
    ActorSystemConventionUpdate,
    ActorSystemMessage,
    ChildActorExited,
    DeadEnvelope,
    LoadedSource,
    PoisonMessage,
    Thespian_ActorStatus,
    Thespian_StatusReq,
    Thespian_SystemStatus,
    ThespianGeneration,
    ThespianWatch,
    UnloadedSource,
    ValidatedSource,
    ValidateSource,
    WakeupMessage,
    WatchMessage,
)
from holon_actors.compat.thespian.system import ActorSystem, ExternalContext

__all__ = [
    "Actor",
    "ActorAddress",
    "ActorExitRequest",
    "ActorSystem",
    "ActorSystemConventionUpdate",
    "ActorSystemException",
    "ActorSystemFailure",
    "ActorSystemMessage",
    "ActorSystemRequestTimeout",
    "ActorSystemStartupFailure",
    "ActorTypeDispatcher",
    "ChildActorExited",
    "DeadEnvelope",
    "ExternalContext",
    "InvalidActorAddress",
    "InvalidActorSourceHash",
    "InvalidActorSpecification",
    "LoadedSource",
    "NoCompatibleSystemForActor",
    "PoisonMessage",
    "ThespianGeneration",
    "ThespianWatch",
    "Thespian_ActorStatus",
    "Thespian_StatusReq",
    "Thespian_SystemStatus",
    "UnloadedSource",
    "UnsupportedByHolon",
    "ValidateSource",
    "ValidatedSource",
    "WakeupMessage",
    "WatchMessage",
    "adapted",
    "requireCapability",
]
