"""The status of a member, for users, dashboards and the command line."""

from holon_actors.actors.kernel.message import message


@message(name="holon.raft.MemberStatus")
class MemberStatus:
    """One member of a Raft group, as listed in `RaftStatus.members`. `voter` is True if it has a
    vote. `state` is how the leader sends to it ("probe", "replicate" or "snapshot"), and `match`
    the index up to which its log is durable and matches the leader's. Members that are not the
    leader do not know these values of others: "" and -1.
    """

    name: str
    address: str
    voter: bool
    state: str
    match: int


@message(name="holon.raft.RaftStatus")
class RaftStatus:
    """The status of a member at one moment.

    `group_id` has 16 hexadecimal digits and is the same on all members of a group. A group that was
    bootstrapped with other members has a different ID. It is all zeros on a joining member that has
    had no contact with the group yet.

    `role` is "follower", "pre-candidate", "candidate", "leader" or "stopped"; in the last case
    `stopped` is the cause. `leader` is "" if the member knows no leader. Entries before
    `first_index` are only in the snapshot at `snapshot_index`. `durable_index` is the last entry
    that is durable on this member's disk. `now` is the group's time in seconds.
    """

    group: str
    group_id: str
    node: str
    role: str
    term: int
    leader: str
    commit_index: int
    applied_index: int
    last_index: int
    durable_index: int
    first_index: int
    snapshot_index: int
    now: float
    sessions: int
    waiting: int
    refused: int
    members: list[MemberStatus]
    joint: bool
    stopped: str

    @property
    def leads(self) -> bool:
        """True if this member considers itself the leader."""
        return self.role == "leader"
