"""How a voter finds out that non-voters have failed.

1. A non-voter is in *doubt* if its keeper has no link to it, or is itself lost or busy.
2. A *probe* dials it for two heartbeats. A voter that reaches it becomes its keeper. Otherwise it
   is suspect.
3. In a *poll*, one voter has all voters probe the suspects anew. A suspect is down if a majority of
   all voters has failed to reach it, by the rules of `quorum`.

Each step is about one particular row. So a newer row, as from a new keeper, ends the matter.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from holon_actors.actors.cluster.member_state import MemberState, Vote
from holon_actors.actors.cluster.non_voters import wire
from holon_actors.actors.cluster.non_voters.effects import Links, Outbox, Target, find_peer
from holon_actors.actors.cluster.non_voters.feeds import Feeds
from holon_actors.actors.cluster.non_voters.roster import DOWN, Roster, Row
from holon_actors.actors.cluster.quorum import majority, tally, voters
from holon_actors.actors.cluster.settings import SwimSettings
from holon_actors.actors.cluster.swim import Swim
from holon_actors.actors.cluster.view import NEVER

# A probe counts its dials and not its time, so that a pause of this node uses up only one of them.
_DIALS = 4
_POLL_POSITION_MAX = 3  # Voters take turns to poll. The later ones share this last position.


@dataclass(slots=True)
class _Probe:
    missing: list[Row]  # The members that have shown no sign of life so far.
    started_at: float
    may_adopt: bool  # This node has reached most voters throughout the probe.
    due_at: float = NEVER
    dials: int = 0


@dataclass(slots=True)
class Poll:
    """A poll of this node, with the votes against each suspect by their accusers."""

    number: int
    expires_at: float
    voters_at_start: Mapping[str, MemberState]
    votes: dict[Row, dict[str, Vote]]

    def has_majority(self, suspect: Row, voters_now: Mapping[str, MemberState]) -> bool:
        """Return whether most voters have failed to reach a suspect.

        The voters at the start count too. The end of a split gives votes to the newcomers of its
        smaller side, and their earlier replies would then declare healthy members down.
        """
        accused = replace(suspect.to_member_state(), votes=tuple(self.votes[suspect].values()))
        for present in (self.voters_at_start, voters_now):
            accusers, needed = tally(accused, present, voters(present.values()))
            if len(accusers) < needed:
                return False
        return True


class FailureDetector:
    """The doubts, probes and polls of one voter."""

    def __init__(
        self,
        swim: Swim,
        roster: Roster,
        feeds: Feeds,
        links: Links,
        outbox: Outbox,
        settings: SwimSettings,
    ) -> None:
        self._swim = swim
        self._roster = roster
        self._feeds = feeds
        self._links = links
        self._outbox = outbox
        self._settings = settings
        self._doubts: dict[Row, float] = {}  # When each doubt arose, or was last probed.
        self._doubt_probe: _Probe | None = None
        # The number and the probe of the latest poll of each voter, including this one.
        self._poll_probes: dict[str, tuple[int, _Probe]] = {}
        self._poll: Poll | None = None
        self._poll_count = 0

    @property
    def next_due(self) -> float:
        """When a probe takes its next step."""
        probes = [self._doubt_probe, *(probe for _, probe in self._poll_probes.values())]
        return min((probe.due_at for probe in probes if probe is not None), default=NEVER)

    def tick(self, now: float) -> None:
        """Carry out all work that is due."""
        self._probe_doubts(now)
        for asker, (number, probe) in list(self._poll_probes.items()):
            if self._advance(probe, now):
                del self._poll_probes[asker]
                self._vote(asker, number, probe.missing)
        self._count_votes(now)
        if self._poll is None and self._doubts:
            self._start_poll(now)

    # --- doubts ---

    def update_doubts(self, now: float) -> None:
        """Find the non-voters that are suspect, or for which no keeper can vouch."""
        other_keepers = set(self._list_able_voters()) - {self._roster.address}
        earlier_doubts, self._doubts = self._doubts, {}
        for address, row in self._roster.rows.items():
            is_kept = row.keeper in other_keepers or address in self._feeds
            if (row.is_suspect or not is_kept) and row.is_present and not row.is_voter:
                self._doubts[row] = earlier_doubts.get(row, now)

    def _list_able_voters(self) -> list[str]:
        return [
            address
            for address, member in self._swim.present.items()
            if member.state == "alive" and not self._links.is_busy(address)
        ]

    def _reaches_majority(self) -> bool:
        return len(self._list_able_voters()) >= majority(len(self._swim.present))

    def _probe_doubts(self, now: float) -> None:
        probe = self._doubt_probe
        if probe is not None:
            probe.missing = [row for row in probe.missing if row in self._doubts]
            if not self._advance(probe, now):
                return
            for row in probe.missing:
                self._roster.merge(row._replace(is_suspect=True), now)
            self._doubt_probe = None
        due = []
        for row, since in self._doubts.items():
            # The non-voters of a lost keeper get time to find another one by themselves.
            has_had_time = now - since >= self._settings.doubt_grace_s
            if not row.is_suspect and (has_had_time or row.keeper == self._roster.address):
                due.append(row)
        if batch := self._take_batch(due, now):
            self._doubt_probe = self._start_probe(batch, now)

    def _take_batch(self, due: list[Row], now: float) -> list[Row]:
        """Return the doubts that have waited longest, and have them wait anew."""
        current = [row for row in due if self._is_current(row)]
        batch = sorted(current, key=self._doubts.__getitem__)[: self._settings.dials_max]
        self._doubts.update(dict.fromkeys(batch, now))
        return batch

    def _is_current(self, row: Row) -> bool:
        return self._roster.rows.get(row.address, row) <= row

    # --- probes ---

    def _start_probe(self, rows: list[Row], now: float) -> _Probe:
        probe = _Probe(rows, started_at=now, may_adopt=self._reaches_majority())
        self._dial(probe, now)
        return probe

    def _dial(self, probe: _Probe, now: float) -> None:
        probe.dials += 1
        probe.due_at = now + self._settings.dial_interval_s
        self._outbox.effects.dial += [Target(row.address, row.name) for row in probe.missing]

    def _advance(self, probe: _Probe, now: float) -> bool:
        """Take the next step of a probe if it is due. Return whether the probe has finished."""
        if now < probe.due_at:
            return False
        if not self._reaches_majority():
            probe.may_adopt = False
        dialled = filter(self._is_current, probe.missing)
        probe.missing = []
        for row in dialled:
            if self._links.heard_at(row.address) <= probe.started_at:
                self._outbox.effects.silent.append(row.address)
                probe.missing.append(row)
            elif find_peer(self._links, row) is not None:
                self._note_reached(row, probe, now)
            elif self._links.peer_at(row.address) is not None:
                probe.missing.append(row)  # Another process has the member's address.
            # Otherwise the member runs, but is too busy for a handshake.
        if not probe.missing or probe.dials == _DIALS:
            return True
        self._dial(probe, now)
        return False

    def _note_reached(self, row: Row, probe: _Probe, now: float) -> None:
        """End the doubt about a member, but take it from no keeper that this node is unaware of.

        This node may be the one that was cut off, and its feed would spread its suspicions. So a
        suspect of its own stays one until it asks again, or the row of its new keeper arrives.
        """
        if row.is_suspect:
            if row.keeper != self._roster.address:
                self._roster.merge(row.kept_by(row.keeper), now)
        elif probe.may_adopt:
            self._feeds.adopt(row, now)

    # --- polls ---

    def _start_poll(self, now: float) -> None:
        settings = self._settings
        own_address = self._roster.address
        others = [address for address in self._list_able_voters() if address in self._feeds]
        position = min(sum(address < own_address for address in others), _POLL_POSITION_MAX)
        due_since = now - settings.doubt_grace_s - position * settings.roster_poll_stagger_s
        due = [row for row, since in self._doubts.items() if row.is_suspect and since <= due_since]
        suspects = self._take_batch(due, now)
        if not suspects:
            return
        self._poll_count += 1
        number = self._poll_count
        expires_at = now + settings.roster_poll_s
        self._poll = Poll(number, expires_at, self._swim.present, {row: {} for row in suspects})
        body = wire.pack_whole(suspects)
        for address in others:
            voter = self._roster.rows[address]
            request = wire.RosterMessage(wire.POLL, voter.incarnation, body, poll=number)
            self._outbox.post(voter, request)
        self.on_poll(own_address, number, suspects, now)

    def on_poll(self, asker: str, number: int, rows: list[Row], now: float) -> None:
        """Start to probe the suspects of a poll."""
        if asker in self._swim.present:
            suspects = [row for row in rows[: self._settings.dials_max] if not row.is_voter]
            self._poll_probes[asker] = (number, self._start_probe(suspects, now))

    def _vote(self, asker: str, number: int, missing: list[Row]) -> None:
        me = self._roster.me
        present = self._swim.present
        if asker == me.address:
            self.on_vote(Vote(me.address, me.incarnation, len(present)), number, missing)
        elif missing and asker in present:
            voter = Row.of_voter(present[asker])
            reply = wire.RosterMessage(
                wire.MISSING,
                voter.incarnation,
                wire.pack_whole(missing),
                poll=number,
                incarnation=me.incarnation,
                voters=len(present),
            )
            self._outbox.post(voter, reply)

    def on_vote(self, vote: Vote, number: int, missing: list[Row]) -> None:
        """Record which suspects of a poll a voter has failed to reach."""
        if self._poll is None or self._poll.number != number:
            return
        for row in missing:
            if row in self._poll.votes:
                self._poll.votes[row][vote.accuser] = vote

    def _count_votes(self, now: float) -> None:
        poll = self._poll
        own_address = self._roster.address
        if poll is None or own_address in self._poll_probes:
            return
        if now >= poll.expires_at:
            self._poll = None
            return
        present = self._swim.present
        for suspect, votes in list(poll.votes.items()):
            if own_address not in votes or not self._is_current(suspect):
                del poll.votes[suspect]
            elif self._swim.me.voter and poll.has_majority(suspect, present):
                self._roster.merge(suspect.ended(DOWN), now)
                del poll.votes[suspect]
        if not poll.votes:
            self._poll = None
