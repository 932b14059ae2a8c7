"""Confirms that a majority still suspects a member before the member is declared down.

Votes spread by gossip can be out of date. A voter may have been isolated when it voted, and may
by now be on the suspect's side of a partition, where its vote helps to declare the accusers down.
A node that counts a majority of votes therefore polls the voters.

A voter that confirms also promises not to confirm, for `pledge_s` seconds, any suspicion against
the polling node or the other accusers, so that two sides of a partition cannot declare each other
down. When the promise ends, gossip has spread the result of the poll.

A *suspect* is a member that has failed to reply, and its *accusers* are the members that have voted
against it. A poll is about one incarnation (start) and one refutation number of the suspect: if
either has changed, the suspect has shown since that it lives.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from holon_actors.actors.cluster import messages
from holon_actors.actors.cluster.quorum import tally, voters
from holon_actors.actors.cluster.settings import SwimSettings
from holon_actors.actors.cluster.view import View


@dataclass(slots=True)
class _OpenPoll:
    """A poll of this node about the suspect `target`, with the accusers that have confirmed."""

    target: str
    incarnation: int
    refutation: int
    until: float
    confirmed: dict[str, None] = field(default_factory=dict)


@dataclass(eq=False, repr=False)
class SuspicionPoll:
    """Polls the accusers of suspects, and replies to the polls of other nodes."""

    _view: View
    _settings: SwimSettings
    _send: Callable[[str, messages.Message], None]
    _is_busy: Callable[[str], bool]
    _polls: dict[int, _OpenPoll] = field(default_factory=dict)
    _number: int = 0
    # By address: until when this node has promised not to confirm a suspicion of that member.
    _pledges: dict[str, float] = field(default_factory=dict)

    def start_polls(self, now: float) -> None:
        """Start a poll for each suspect that is due for one."""
        to_poll, self._view.to_poll = self._view.to_poll, []
        for address in to_poll:
            self._open(address, now)

    def _open(self, address: str, now: float) -> None:
        """Send a poll to each accuser of the suspect at `address`."""
        entry = self._view.table[address]
        entry.poll_at = now + self._settings.poll_retry_s
        self._view.deadline = min(self._view.deadline, entry.poll_at)
        member = entry.member
        self._number += 1
        until = now + self._settings.poll_retry_s
        open_poll = _OpenPoll(address, member.incarnation, member.refutation, until)
        self._polls = {number: poll for number, poll in self._polls.items() if now < poll.until}
        self._polls[self._number] = open_poll
        accusers, _ = self._accusers(address)
        for accuser in accusers:
            if accuser != self._view.address:
                poll = messages.Poll(
                    self._number,
                    address,
                    member.incarnation,
                    member.refutation,
                    self._view.news(address),
                )
                self._send(accuser, poll)
        if self._may_confirm(address, now):
            self._confirmed(open_poll, self._view.address, now)

    def on_poll(self, source: str, poll: messages.Poll, now: float) -> None:
        """Confirm if this node still accuses the target, and no earlier promise forbids it."""
        entry = self._view.table.get(poll.target)
        if entry is None or entry.member.state != "suspect":
            return
        member = entry.member
        if member.incarnation != poll.incarnation or member.refutation != poll.refutation:
            return
        if self._may_confirm(poll.target, now):
            self._pledge(source, poll.target, now)
            self._send(source, messages.Confirm(poll.number, self._view.news(poll.target)))

    def on_confirm(self, source: str, confirm: messages.Confirm, now: float) -> None:
        """Count a confirmation, and declare the suspect down once a majority has confirmed."""
        open_poll = self._polls.get(confirm.number)
        if open_poll is not None and now < open_poll.until:
            self._confirmed(open_poll, source, now)

    def _confirmed(self, open_poll: _OpenPoll, accuser: str, now: float) -> None:
        """Count the confirmation of an accuser. With a majority, declare the suspect down."""
        open_poll.confirmed[accuser] = None
        member = self._view.table[open_poll.target].member
        if member.state != "suspect":
            return
        if (member.incarnation, member.refutation) != (open_poll.incarnation, open_poll.refutation):
            return
        accusers, needed = self._accusers(open_poll.target)
        confirmations = sum(address in open_poll.confirmed for address in accusers)
        if confirmations >= needed:
            self._view.end(open_poll.target, "down", now)
            for other in open_poll.confirmed:
                self._send(other, messages.Gossip(self._view.news(open_poll.target)))

    def _accusers(self, address: str) -> tuple[list[str], int]:
        """Return the valid accusers of a suspect, and the number of votes needed."""
        present = self._view.table.present()
        return tally(present[address], present, voters(present.values()))

    def _may_confirm(self, target: str, now: float) -> bool:
        """Return whether this node accuses `target`, which is not just busy and has no promise from
        it.
        """
        member = self._view.table[target].member
        accuses = self._view.vote_against(member) is not None and not self._is_busy(target)
        return accuses and now >= self._pledges.get(target, 0.0)

    def _pledge(self, asker: str, target: str, now: float) -> None:
        """Promise not to confirm a suspicion against `asker`, or any accuser of `target`."""
        until = now + self._settings.pledge_s
        self._pledges = {address: end for address, end in self._pledges.items() if now < end}
        votes = self._view.table[target].member.votes
        for address in (asker, *(vote.accuser for vote in votes)):
            self._pledges[address] = until
