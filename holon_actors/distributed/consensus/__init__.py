"""Raft: a group of members that keep one replicated log despite failures.

`RaftGroup` is a member in this process, `StateMachine` the base class of the replicated state,
`RaftClient` a client outside of the group, and `RaftHost` is shared by members of several groups.
`force_new_group` recovers a group that has lost most of its disks. The subpackages:

    core/      the decisions of Raft; pure: no clock, no disk, no network
    storage/   the log, one for all groups of a host, and the snapshots
    apply/     applies entries of the log to the state machine; pure
    wire/      messages and requests as serializable values
    member/    the actor that connects core, storage and state machine
    client/    finds the leader, and retries requests where that is safe
    machines/  ready-made state machines: a key-value store, a counter
"""

from holon_actors.distributed.consensus.client.client import RaftClient
from holon_actors.distributed.consensus.disaster_recovery import ForcedGroup, force_new_group
from holon_actors.distributed.consensus.errors import (
    ChangeRefused,
    CommandFailed,
    FolderMismatch,
    GroupMismatch,
    LogLost,
    MemberStopped,
    NewerFormat,
    NoLeader,
    NotYet,
    OutcomeUnknown,
    ProposalTooLarge,
    QueryFailed,
    RaftError,
    SessionExpired,
)
from holon_actors.distributed.consensus.events import (
    Applied,
    EventsLost,
    GroupEvent,
    LeaderChanged,
    MemberFailed,
    MembersChanged,
    MessageRefused,
    SnapshotFailed,
)
from holon_actors.distributed.consensus.group import RaftGroup
from holon_actors.distributed.consensus.host import RaftHost
from holon_actors.distributed.consensus.settings import CoreSettings, RaftSettings
from holon_actors.distributed.consensus.state_machine import StateMachine
from holon_actors.distributed.consensus.status import MemberStatus, RaftStatus
from holon_actors.distributed.consensus.storage import LogCorrupted, SnapshotCorrupted, StoreBroken

__all__ = [
    "Applied",
    "ChangeRefused",
    "CommandFailed",
    "CoreSettings",
    "EventsLost",
    "FolderMismatch",
    "ForcedGroup",
    "GroupEvent",
    "GroupMismatch",
    "LeaderChanged",
    "LogCorrupted",
    "LogLost",
    "MemberFailed",
    "MemberStatus",
    "MemberStopped",
    "MembersChanged",
    "MessageRefused",
    "NewerFormat",
    "NoLeader",
    "NotYet",
    "OutcomeUnknown",
    "ProposalTooLarge",
    "QueryFailed",
    "RaftClient",
    "RaftError",
    "RaftGroup",
    "RaftHost",
    "RaftSettings",
    "RaftStatus",
    "SessionExpired",
    "SnapshotCorrupted",
    "SnapshotFailed",
    "StateMachine",
    "StoreBroken",
    "force_new_group",
]
