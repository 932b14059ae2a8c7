"""The pure core of a voter in a cluster with non-voters.

`swim` alone decides about voters: their rows are copies of its member states, and a received row of
a voter goes to `swim` first. Non-voters never enter its table.

Received rows wait for the next *round*, which merges them and sends the feeds. So many joins cost
one message to each member.
"""

from collections.abc import Iterable
from dataclasses import replace

from holon_actors.actors.cluster.effects import Announcement
from holon_actors.actors.cluster.member_state import Vote
from holon_actors.actors.cluster.non_voters import wire
from holon_actors.actors.cluster.non_voters.effects import Links, Outbox, RosterEffects, find_peer
from holon_actors.actors.cluster.non_voters.failures import FailureDetector
from holon_actors.actors.cluster.non_voters.feeds import Feeds
from holon_actors.actors.cluster.non_voters.roster import DOWN, LEFT, Roster, Row
from holon_actors.actors.cluster.settings import SwimSettings
from holon_actors.actors.cluster.swim import Swim
from holon_actors.actors.cluster.view import NEVER
from holon_actors.util.random_source import RandomSource

# A join waits for a round, and its timeout does not grow with the heartbeat.
_ROUND_INTERVAL_MAX_S = 0.5


class Keeper:
    """The roster of a voter. The caller calls `tick` at `next_wake`, and `follow_voters` after each
    step of `swim`. If a step of this core has changed the table of `swim`, that needs a tick too.
    """

    def __init__(
        self, swim: Swim, links: Links, settings: SwimSettings, rng: RandomSource, now: float
    ) -> None:
        self._swim = swim
        self._links = links
        self._settings = settings
        self._rng = rng
        self.roster = Roster(Row.of_voter(swim.me), settings)
        self._outbox = Outbox(self.roster)
        self._feeds = Feeds(self.roster, links, self._outbox)
        self._failures = FailureDetector(
            swim, self.roster, self._feeds, links, self._outbox, settings
        )
        self._inbox: list[tuple[str, int, list[Row]]] = []  # The source, the kind and the rows.
        self._round_at = now
        self._link_check_at = now  # A round looks at the links by then, even if no row has changed.
        self._fed_version = 0  # The version of the roster when the feeds were last sent.
        self._copied_version = -1  # The version of the table of `swim` that the roster has.
        self._copy_voters(now)
        self.roster.changes.clear()  # `swim` has announced these voters already.

    @property
    def next_wake(self) -> float:
        """The time of the next work for `tick`, or infinity."""
        if not self.roster.me.is_present:
            return NEVER
        return min(self._round_at, self._failures.next_due)

    def tick(self, now: float) -> RosterEffects:
        """Carry out all work that is due."""
        if now >= self._round_at:
            self._round_at = now + min(self._settings.gossip_interval_s, _ROUND_INTERVAL_MAX_S)
            self._run_round(now)
        self._failures.tick(now)
        return self._outbox.take()

    def receive(
        self, source: str, message: wire.RosterMessage, rows: list[Row], now: float
    ) -> RosterEffects:
        """Handle a message from the node at `source`."""
        first_row = rows[0]
        if first_row.address == source and first_row.end == LEFT and not first_row.is_voter:
            self._relay_leave(first_row)
        if not self.roster.me.is_present:
            return self._outbox.take()
        if message.kind == wire.POLL:
            self._failures.on_poll(source, message.poll, rows, now)
        elif message.kind == wire.MISSING:
            vote = Vote(source, message.incarnation, message.voters)
            self._failures.on_vote(vote, message.poll, rows)
        else:
            self._inbox.append((source, message.kind, rows))
        return self._outbox.take()

    def follow_voters(self, changes: Iterable[Announcement], now: float) -> RosterEffects:
        """Copy the voters after a step of `swim`. The effects replace its announcements, because
        only the roster knows whether an address has changed its role.
        """
        was_present = self.roster.me.is_present
        self.roster.changes += [change for change in changes if change.kind == "self-down"]
        self._copy_voters(now)
        if was_present and not self.roster.me.is_present:
            self._announce_leave(now)
        return self._outbox.take()

    def run_round_now(self, now: float) -> RosterEffects:
        """Merge the received rows and send the feeds, without waiting for the next round."""
        if self.roster.me.is_present:
            self._copy_voters(now)
            self._link_check_at = now
            self._run_round(now)
        return self._outbox.take()

    def down(self, address: str, now: float) -> RosterEffects:
        """Declare a member down without a majority."""
        row = self.roster.rows[address]
        if row.is_present:
            self._learn(row.ended(DOWN), now)
            self._round_at = now
        return self._outbox.take()

    def _run_round(self, now: float) -> None:
        self._merge_inbox(now)
        if self.roster.version == self._fed_version and now < self._link_check_at:
            return
        self._fed_version = self.roster.version
        self._link_check_at = now + self._settings.dial_interval_s
        self._feeds.send()
        self._failures.update_doubts(now)
        self.roster.forget(now)

    def _announce_leave(self, now: float) -> None:
        """See that some non-voters hear of this node's leave, as all other voters may leave too."""
        self._merge_inbox(now)
        self._feeds.send()
        rows = self.roster.rows.values()
        non_voters = [row for row in rows if not row.is_voter and row.state == "alive"]
        if not any(row.address in self._feeds for row in non_voters):
            for row in self._rng.sample(non_voters, min(len(non_voters), self._settings.fanout)):
                self._outbox.post_changes(row, [self.roster.me])

    def _relay_leave(self, row: Row) -> None:
        """Tell the other voters at once that a non-voter has left, even if this node has left too.

        A voter that stops before the next round would otherwise wait for a link to that non-voter.
        """
        for member in self._swim.present.values():
            peer = find_peer(self._links, Row.of_voter(member))
            is_fed = member.address in self._feeds and not self._links.is_busy(member.address)
            if peer is not None and is_fed:
                self._outbox.post_changes(peer, [row])

    # --- received rows ---

    def _merge_inbox(self, now: float) -> None:
        inbox, self._inbox = self._inbox, []
        for source, kind, rows in inbox:
            # A restarted seed gives up its own vote only if it first hears of a member with one.
            for row in sorted(rows, key=lambda row: not row.has_vote):
                if self.roster.is_news(row):
                    self._merge_row(source, row, now)
            stored_row = self.roster.rows.get(source)
            sender = rows[0] if kind == wire.HELLO else stored_row
            if stored_row is None or sender is None:
                continue
            is_member = stored_row.is_present and stored_row.life == sender.life
            if kind == wire.HELLO and is_member and not stored_row.is_voter:
                self._feeds.adopt(stored_row, now)
            self._correct(sender, rows)

    def _correct(self, sender: Row, rows: list[Row]) -> None:
        """Tell a node which of its members are gone, as a new feed leaves those out."""
        corrections = []
        for row in rows:
            stored_row = self.roster.rows.get(row.address, row)
            if stored_row.life > row.life:
                corrections.append(stored_row)
        if corrections and find_peer(self._links, sender) is not None:
            self._outbox.post_changes(sender, corrections)

    def _merge_row(self, source: str, row: Row, now: float) -> None:
        """Merge a newer row, unless it is a suspicion that the member's keeper can judge better. A
        voter that was cut off returns with one against every non-voter.
        """
        stored_row = self.roster.rows.get(row.address, row)
        is_new_suspicion = row.state == "suspect" and not stored_row.is_suspect
        if is_new_suspicion and stored_row.life == row.life and not row.is_voter:
            if row.address in self._feeds:
                self.roster.merge(row.kept_by(self.roster.address), now)
                return
            if stored_row.keeper != source and stored_row.keeper in self._feeds:
                return
        self._learn(row, now)

    def _learn(self, row: Row, now: float) -> None:
        if row.is_voter or row.address == self.roster.address:
            self._tell_swim(row, now)
            return
        stored_row = self.roster.rows.get(row.address)
        if stored_row is not None and stored_row.is_voter:  # A voter has restarted as a non-voter.
            self._tell_swim(stored_row.ended(DOWN), now)
        self.roster.merge(row, now)

    # --- voters ---

    def _tell_swim(self, row: Row, now: float) -> None:
        """Pass on a voter's row. A restarted seed would otherwise be a majority by itself."""
        member = replace(row.to_member_state(), state="alive")
        if not row.is_present:
            member = member.ended(row.state)
        elif row.is_suspect and row.address not in self.roster.rows:
            # A suspect needs an accuser, and its own vote never counts.
            member = member.accused(Vote(row.address, 0, 0))
        self._swim.hear_of(member, now)
        self._copy_voters(now)

    def _copy_voters(self, now: float) -> None:
        if self._copied_version == self._swim.table_version:
            return
        self._copied_version = self._swim.table_version
        me, *others = self._swim.members
        self.roster.put(Row.of_voter(me), now)  # This row is lower if the node gave up its vote.
        for member in others:
            self.roster.merge(Row.of_voter(member), now)
