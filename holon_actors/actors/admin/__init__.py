"""Lets tools such as `holon attach` and the dashboard inspect and control a running system.

The actor `/system/admin` answers their requests. A client reaches it over a link like any actor, or
on the same machine through a Unix socket.

The modules:

- The protocol: `messages`, `pause_messages` and `watch_messages` define the requests and replies,
  and `errors` the errors. `_plain` shows a program's values to a client, and `json_message` builds
  a program's message from a client's JSON.
- The entry: `install` starts the admin `actor`. `_local_server` serves the Unix socket, with the
  frames of `framing`, and clients find it in the runtime directory.
- Reading: `_queries` answers from `_actor_list` (pages of actors), `_detail` (one actor),
  `stacks`, `_diagnostics` (the facts of a node) and `_history` (its last events, with
  their `_tallies`, and the `_successions` of lost members).
  `_keyed_survey` gathers the keyed actors of all members.
- Live views: `_live_view` answers from `_actor_watch`, which keeps all actors in a `change_table`.
- Tracing: `_tracing` records messages, and `_trace_buffer` holds them for the client.
- Control: `_control` delivers a message, stops an actor or declares a member down, and `_pausing`
  steps through a mailbox. `_keys` delivers a message to a key of keyed actors.
- `_processes` extends the requests to the actors within the process of a process actor.
"""

from holon_actors.actors.admin.errors import (
    AttachClosed,
    MessageRejected,
)
from holon_actors.actors.admin.messages import (
    ActorDetail,
    ActorPage,
    ActorRow,
    Asked,
    Deliver,
    DeliverWithId,
    Done,
    DownMember,
    GetFacts,
    GetIdentity,
    GetStacks,
    GetSystemEvents,
    Identity,
    Inspect,
    ListActors,
    LoopBlocked,
    NamedStack,
    ReadTrace,
    Refused,
    Stack,
    StackFrame,
    Stacks,
    StartTrace,
    StopActor,
    StopTrace,
    SystemEvent,
    SystemEventPage,
    TraceBatch,
    TraceRecord,
    TraceStarted,
)
from holon_actors.actors.admin.pause_messages import (
    MailboxPage,
    PauseActor,
    ReadMailbox,
    ResumeActor,
    StepActor,
    Stepped,
    UnreadMessage,
)
from holon_actors.actors.admin.watch_messages import (
    ActorChanges,
    AskActor,
    FindActors,
    GetActorChanges,
    GetKeyed,
    GetNodes,
    GetSystemLog,
    SystemLogLine,
    SystemLogPage,
)
from holon_actors.actors.errors import AttachError
from holon_actors.actors.runtime_folder import (
    LocalSystem,
    RuntimeFolderRefused,
    local_systems,
    runtime_folder,
)

__all__ = [
    "ActorChanges",
    "ActorDetail",
    "ActorPage",
    "ActorRow",
    "AskActor",
    "Asked",
    "AttachClosed",
    "AttachError",
    "Deliver",
    "DeliverWithId",
    "Done",
    "DownMember",
    "FindActors",
    "GetActorChanges",
    "GetFacts",
    "GetIdentity",
    "GetKeyed",
    "GetNodes",
    "GetStacks",
    "GetSystemEvents",
    "GetSystemLog",
    "Identity",
    "Inspect",
    "ListActors",
    "LocalSystem",
    "LoopBlocked",
    "MailboxPage",
    "MessageRejected",
    "NamedStack",
    "PauseActor",
    "ReadMailbox",
    "ReadTrace",
    "Refused",
    "ResumeActor",
    "RuntimeFolderRefused",
    "Stack",
    "StackFrame",
    "Stacks",
    "StartTrace",
    "StepActor",
    "Stepped",
    "StopActor",
    "StopTrace",
    "SystemEvent",
    "SystemEventPage",
    "SystemLogLine",
    "SystemLogPage",
    "TraceBatch",
    "TraceRecord",
    "TraceStarted",
    "UnreadMessage",
    "local_systems",
    "runtime_folder",
]
