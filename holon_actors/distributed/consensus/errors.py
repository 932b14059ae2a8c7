"""The errors of Raft groups, each named for what the caller does next.

- `NoLeader`: nothing was done. Retry.
- `NotYet`: the state has no result for a read yet. Read again to wait longer.
- `OutcomeUnknown`: the command may have been applied, or may still be. Retry only a command that is
  safe to repeat, for example because `apply` skips ids that it has seen.
- `CommandFailed`, `ProposalTooLarge`, `ChangeRefused`: the same request would fail again.
- `MemberStopped`: this member is out of service until the cause is removed. The others go on.
- `LogLost`: a cause of `MemberStopped`. Replace the member by a new one.
- `FolderMismatch`: correct the path of the directory.
- `NewerFormat`: install the version that it names.

Other errors of the files are in `storage/errors.py`.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from holon_actors.distributed.consensus.core.reasons import ADVICE
from holon_actors.distributed.consensus.format_numbers import number_of, requirement_of
from holon_actors.errors import HolonError, OutcomeUnknown, RaftError
from holon_actors.util.wire_names import wire_named

__all__ = [
    "ChangeRefused",
    "CommandFailed",
    "FolderMismatch",
    "GroupMismatch",
    "LogLost",
    "MemberStopped",
    "NewerFormat",
    "NoLeader",
    "NotYet",
    "OutcomeUnknown",
    "ProposalTooLarge",
    "QueryFailed",
    "RaftError",
    "SessionExpired",
    "naming",
]


@wire_named("holon_actors.distributed.consensus.errors.NoLeader")
class NoLeader(RaftError, TimeoutError):
    """No leader responded in time, and the request had no effect. It is safe to retry.

    `reason` is the last response from the members that the client tried.
    """

    _symptom = "there-is-no-leader"

    def __init__(self, group: str, timeout_s: float, reason: str) -> None:
        super().__init__(
            f"no leader of the Raft group {group} responded within {timeout_s:g} s: {reason}"
        )
        self.group = group
        self.timeout_s = timeout_s
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.errors.SessionExpired")
class SessionExpired(OutcomeUnknown):
    """The group has evicted this client's session to make space for newer clients, so it is unknown
    whether the command was applied. The next command opens a new session.
    """

    def __init__(self, group: str, reason: str) -> None:
        RaftError.__init__(
            self, f"the Raft group {group} has expired this client's session: {reason}"
        )
        self.group = group
        self.timeout_s = 0.0
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.errors.NotYet")
class NotYet(RaftError, TimeoutError):
    """The state machine has no result for a read yet.

    A state machine's `query` raises this to keep the read waiting: the member retries the query
    after it has applied more entries. `read` raises it if its timeout expires before there is a
    result.
    """

    def __init__(self, reason: str = "the state has no answer to it yet") -> None:
        super().__init__(reason)
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.errors.CommandFailed")
class CommandFailed(RaftError):
    """The state machine's `apply` raised an exception for this command, the same on every member.

    `type_name` and `message` are those of the exception. Changes that `apply` made before it raised
    are kept.
    """

    def __init__(self, type_name: str, message: str) -> None:
        super().__init__(f"the command failed with {type_name}: {message}")
        self.type_name = type_name
        self.message = message


@wire_named("holon_actors.distributed.consensus.errors.QueryFailed")
class QueryFailed(RaftError):
    """The state machine's `query` raised an exception for this read. `type_name` and `message` are
    those of the exception.
    """

    def __init__(self, type_name: str, message: str) -> None:
        super().__init__(f"the read failed with {type_name}: {message}")
        self.type_name = type_name
        self.message = message


@wire_named("holon_actors.distributed.consensus.errors.ProposalTooLarge")
class ProposalTooLarge(RaftError, ValueError):
    """The command has more bytes than the group accepts. Make it smaller, or raise
    `proposal_bytes_max` on all members.
    """

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(
            f"the command has {size} bytes, but proposal_bytes_max allows only {limit}"
        )
        self.size = size
        self.limit = limit


@wire_named("holon_actors.distributed.consensus.errors.ChangeRefused")
class ChangeRefused(RaftError, ValueError):
    """A membership change or a leadership transfer was rejected.

    `reason` is one of:

    - "change-pending", "not-ready": retry later;
    - "duplicate-member", "not-a-member", "last-voter": correct the request;
    - "not-caught-up": a new voter was too slow, or was not started. It remains a learner: check it
      and add it again;
    - "not-responding": the change would leave no live quorum. Start or remove the members that
      `detail` lists, and retry.

    `detail` is the name of the member concerned. If an address is in use, it is the name of the
    member that has the address.
    """

    def __init__(self, group: str, reason: str, detail: str = "") -> None:
        text = f"the Raft group {group} rejected the change: {reason}"
        if detail:
            text += f" ({detail})"
        advice = ADVICE.get(reason)
        if advice:
            text += f": {advice}"
        super().__init__(text)
        self.group = group
        self.reason = reason
        self.detail = detail


@wire_named("holon_actors.distributed.consensus.errors.MemberStopped")
class MemberStopped(RaftError, RuntimeError):
    """A member in this process is out of service, and acknowledges nothing any more.

    `cause` is the reason: a disk error, a damaged log or a bug. Remove the cause and start the
    member again: it recovers from its disk. After a disk error `errno` is its number, such as
    `errno.ENOSPC`.
    """

    errno: int | None = None

    def __init__(self, group: str, member: str, cause: str) -> None:
        super().__init__(f"the member {member} of the Raft group {group} has stopped: {cause}")
        self.group = group
        self.member = member
        self.cause = cause


@wire_named("holon_actors.distributed.consensus.errors.GroupMismatch")
class GroupMismatch(RaftError, ValueError):
    """A data directory or a member belongs to another group, or a data directory or a name belongs
    to another member. Correct the configuration.

    If two members first started with different `members`, both stop. A member whose group already
    works keeps running.
    """

    def __init__(self, group: str, member: str, reason: str) -> None:
        super().__init__(f"the member {member} of the Raft group {group}: {reason}")
        self.group = group
        self.member = member
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.errors.LogLost")
class LogLost(RaftError):
    """A member has lost entries that it had acknowledged: its data directory was emptied or
    replaced by an older copy, or its disk has lost writes. The member must not rejoin: remove it
    from the group, and add a member with a new name and an empty directory.
    """

    def __init__(self, group: str, member: str, reason: str) -> None:
        super().__init__(
            f"the member {member} of the Raft group {group} has lost its log: {reason}. Its data"
            " directory was emptied or is an old copy. Remove the member, and add one with a new"
            " name and an empty directory. To reset the group instead, empty the directories of"
            " all members"
        )
        self.group = group
        self.member = member
        self.reason = reason


@wire_named(
    "holon_actors.distributed.consensus.errors.FolderMismatch",
    "holon_actors.distributed.consensus.storage.errors.FolderMismatch",
)
class FolderMismatch(RaftError, ValueError):
    """The data directory belongs to another member, or has the format of another version. Correct
    the path of the directory.
    """

    def __init__(self, file: str, what: str, found: object, wanted: object) -> None:
        super().__init__(f"{file!r} is for {what} {found!r}, not {wanted!r}")
        self.file = file
        self.what = what
        self.found = found
        self.wanted = wanted


@wire_named("holon_actors.distributed.consensus.errors.NewerFormat")
class NewerFormat(FolderMismatch):
    """A newer version of holon-actors has written a file. The data directory was not changed.
    `needed` is the requirement to pass to `pip install`, such as "holon-actors>=1.2.0".

    `found` is the file's format version, and `wanted` the newest that this installation supports.
    """

    def __init__(self, found: int | str, wanted: int | str, file: str = "") -> None:
        super().__init__(file, "version", found, wanted)
        self.needed = requirement_of(number_of(found))

    def __str__(self) -> str:
        return (
            f"{self.file!r} has format {self.what} {self.found}, but the newest that this"
            f' installation supports is {self.wanted}: install "{self.needed}"'
        )


@contextmanager
def naming(file: str) -> Iterator[None]:
    """Add the name of a file to a `NewerFormat` error that the block raises about the file's
    contents. If the `NewerFormat` is the cause of another error, it is raised in place of that
    error.
    """
    try:
        yield
    except HolonError as error:
        newer = error if isinstance(error, NewerFormat) else error.__cause__
        if not isinstance(newer, NewerFormat):
            raise
        newer.file = file
        raise newer from None
