"""What the voters have told a host or a caller: which hosts exist, and whose lease is revoked."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from holon_actors.actors.keyed.core.environment import Members, NodeId
from holon_actors.actors.keyed.core.messages import BeatReply, HostList


class _Report(NamedTuple):
    list_version: int
    hosts: HostList
    is_established: bool


class Directory:
    """The latest replies of the voters, for all names."""

    def __init__(self) -> None:
        self.hosts: Mapping[
            str, Collection[NodeId]
        ] = {}  # The hosts that any voter lists, by name.
        self._reports: dict[NodeId, _Report] = {}
        self._is_outdated = False  # Whether `hosts` has to be computed again.
        # The hosts that are down, each with the voters that have revoked its lease.
        self._revocations: dict[NodeId, set[NodeId]] = {}

    @property
    def has_replies(self) -> bool:
        """True if a present voter has replied."""
        return bool(self._reports)

    @property
    def is_cluster_new(self) -> bool:
        """True if voters have replied, and none is established: see `new_cluster`."""
        reports = self._reports.values()
        return bool(reports) and not any(report.is_established for report in reports)

    def get_list_version(self, voter: NodeId) -> int:
        """Return the version of a voter's host list that is known here, or 0."""
        report = self._reports.get(voter)
        return 0 if report is None else report.list_version

    def take_reply(self, voter: NodeId, reply: BeatReply) -> None:
        """Note the reply of a voter."""
        previous = self._reports.get(voter)
        if reply.hosts is not None:
            self._reports[voter] = _Report(reply.list_version, reply.hosts, reply.is_established)
            self._is_outdated = True
        elif previous is not None:
            self._reports[voter] = previous._replace(is_established=reply.is_established)
        for host in reply.revoked:
            if host in self._revocations:
                self._revocations[host].add(voter)

    def has_list(self, voter: NodeId, list_version: int) -> bool:
        """Return whether a version of a voter's host list, or a later one, is known here."""
        return self.get_list_version(voter) >= list_version

    def update(self, members: Members) -> None:
        """Forget the lists of former voters, and compute `hosts`."""
        for voter in self._reports.keys() - members.voters:
            del self._reports[voter]
            self._is_outdated = True
        if not self._is_outdated:
            return
        self._is_outdated = False
        hosts: dict[str, dict[NodeId, None]] = {}
        for report in self._reports.values():
            for host, names in report.hosts.items():
                for name in names:
                    hosts.setdefault(name, {})[host] = None
        self.hosts = hosts

    def follow_revocations(self, down_hosts: Collection[NodeId]) -> None:
        """Collect the revocations of these hosts from now on, and forget those of all others."""
        self._revocations = {host: self._revocations.get(host, set()) for host in down_hosts}

    def is_revoked(self, host: NodeId, members: Members) -> bool:
        """Return whether most voters have revoked the lease of a host, so that it has no actors.

        Only voters with a vote count, as for a lease. So the two majorities share a voter.
        """
        revokers = self._revocations.get(host, set())
        return len(revokers.intersection(members.voters_with_vote)) >= members.majority
