"""The reasons of `RequestRejected` and `RejectedMessage`. Each calls for another next step."""

from typing import Final

NO_LEADER: Final = "no-leader"  # ask again when there is a leader
NOT_LEADER: Final = "not-leader"  # ask the leader
NOT_READY: Final = "not-ready"  # a new leader has not committed in its term: ask again
TRANSFERRING: Final = "transferring"  # a leadership transfer is in progress: retry
LOST_LEADERSHIP: Final = "lost-leadership"  # ask again, unless the outcome is unknown
DISK_HANGS: Final = "disk-hangs"  # ask another member
BUSY: Final = "busy"  # a limit is reached: wait, then ask again
TOO_LARGE: Final = "too-large"  # do not repeat: make the command smaller
CHANGE_PENDING: Final = "change-pending"  # one change at a time: ask again after it
DUPLICATE_MEMBER: Final = "duplicate-member"  # do not repeat: name or address is in use
NOT_A_MEMBER: Final = "not-a-member"  # do not repeat: correct the name
LAST_VOTER: Final = "last-voter"  # do not repeat: no voter would be left
NOT_CAUGHT_UP: Final = "not-caught-up"  # too slow: it stays a learner; promote it later
NOT_RESPONDING: Final = "not-responding"  # no live quorum would be left: start or remove them
NOT_HANDED_OVER: Final = "not-handed-over"  # the target did not take over: ask again

# Advice to users for a change that was rejected.
ADVICE: Final = {
    NO_LEADER: "this member knows no leader; a joining member knows none until it is added",
    CHANGE_PENDING: "another change is in progress; retry when it has finished",
    NOT_READY: "the leader has only just been elected; retry",
    DUPLICATE_MEMBER: "that member already has this role or this address",
    NOT_A_MEMBER: "no member of that name has the role that this change needs",
    LAST_VOTER: "the group would have no voter left",
    NOT_CAUGHT_UP: (
        "the member remains a learner; check that it is running and was started with join=True and"
        " an empty data directory, then add it again"
    ),
    NOT_RESPONDING: (
        "these members do not respond or store no entries, so the change would leave no live"
        " quorum; start them or remove them first. If you force the change (force=True, --force),"
        " the group stops until they are back"
    ),
    NOT_HANDED_OVER: "the other member did not take over; retry",
}

# The reasons of `RejectedMessage`. The sender can correct none of them.
MISADDRESSED: Final = "misaddressed"  # the message is for another member
OWN_NAME: Final = "own-name"  # the sender has the name of this member
MALFORMED: Final = "malformed"  # the fields contradict each other
IMPOSSIBLE_TERM: Final = "impossible-term"  # no group lives long enough to reach the term
SECOND_LEADER: Final = "second-leader"  # the term has another leader
FROM_THE_FUTURE: Final = "from-the-future"  # an index or a round that this member never had
CONFLICTS_WITH_COMMITTED: Final = "conflicts-with-committed"  # it would change committed entries
