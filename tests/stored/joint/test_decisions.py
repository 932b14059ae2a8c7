"""What a host batches, runs, leaves out and answers. No event loop runs here."""

import random
from concurrent.futures import Future
from dataclasses import dataclass, field
from itertools import count

import pytest

from holon_actors import Rejected, RowRefused
from holon_actors.actors.keyed.stored_messages import Enlist, Transact
from holon_actors.stored.core import batches, leading
from holon_actors.stored.core.batches import BatchFailed, Outcome, Report
from holon_actors.stored.core.leading import Agreement, PeerShare
from holon_actors.stored.core.lines import Lines
from holon_actors.stored.core.shares import Entry, FailedPart, Fault, ShareRun
from tests.support.soak import runs

# --- the lines ---


def make_lines():
    return Lines(count().__next__, lambda: None)


def enlist(lines, keys, **options):
    request = Enlist([["Wallet", key, []] for key in keys], **options)
    lines.add(request, Future(), ("Wallet", keys[0]), since=1.0, now=0.0)


def form(lines, now=0.0):
    lines.queue_arrivals()
    return [batch for _, batch in lines.form_batches(now)]


def show(formed):
    """Return the keys of each transaction, for each batch."""
    return [["".join(line.name[1] for line in each.lines) for each in batch] for batch in formed]


def test_transactions_share_a_batch_only_if_keys_connect_them():
    lines = make_lines()
    for keys in ("aZ", "bZ", "cd", "ae"):
        enlist(lines, keys)
    assert sorted(map(sorted, show(form(lines)))) == [["aZ", "ae", "bZ"], ["cd"]]


def test_those_that_arrive_during_a_batch_share_the_next():
    lines = make_lines()
    enlist(lines, "aZ")
    ((first,),) = form(lines)
    for keys in ("bZ", "cZ"):
        enlist(lines, keys)
        assert form(lines) == []
    lines.remove(first)
    assert show(form(lines)) == [["bZ", "cZ"]]


@pytest.mark.parametrize(
    ("options", "size"),
    [
        ({}, batches.BATCH_MAX),
        ({"size_max": 4}, 4),
        ({"id": "the same"}, 1),
        ({"byte_count": batches.BATCH_BYTES_MAX // 3}, 3),
        ({"byte_count": batches.BATCH_BYTES_MAX * 2}, 1),
    ],
)
def test_a_batch_has_its_limits(options, size):
    lines = make_lines()
    for _ in range(300):
        enlist(lines, "Z", **options)
    assert [*map(len, form(lines))] == [size]


def test_a_full_line_refuses_only_the_surplus():
    lines = make_lines()
    for _ in range(batches.LINE_MAX + 3):
        enlist(lines, "Z")
    queued, surplus = lines.queue_arrivals()
    assert (len(queued), len(surplus)) == (batches.LINE_MAX, 3)


def test_a_transaction_does_not_begin_in_the_last_fifth_of_its_timeout():
    lines = make_lines()
    enlist(lines, "aZ", timeout_s=10)
    enlist(lines, "bZ", timeout_s=11)
    assert show(form(lines, now=8.1)) == [["bZ"]]
    assert show([lines.take_shed()]) == [["aZ"]]


@dataclass
class Holder:
    age: tuple
    is_sealed: bool = False


def test_a_batch_waits_only_behind_those_that_are_younger_or_sealed():
    lines = make_lines()
    name = ("Wallet", "Z")
    holder = Holder((5.0, 0))
    lines.add_holder(name, holder)
    assert lines.lets_wait(name, (4.0, 0))
    assert not lines.lets_wait(name, (6.0, 0))
    holder.is_sealed = True
    assert lines.lets_wait(name, (6.0, 0))


# --- a share ---


@dataclass(eq=False)
class Key:
    """A balance from 0 to 9. Without `restarts_on_the_spot`, an undo loses it."""

    restarts_on_the_spot: bool = True
    balances: list = field(default_factory=lambda: [5])  # One follows for each part.
    transaction_count: int = 0
    run_count: int = 0
    is_lost: bool = False
    is_spent = has_deleted = False
    byte_count = 0

    @property
    def part_count(self):
        return len(self.balances) - 1

    def run_part(self, _request, cents):
        self.run_count += 1
        self.balances.append(self.balances[-1] + cents)
        if 0 <= self.balances[-1] <= 9:
            return [self.balances[-1]]
        return FailedPart(Fault.ANSWER, Rejected(str(self.balances[-2])))

    def accept_failure(self, _failure):
        pass

    def undo_parts(self, part_count):
        self.is_lost |= not self.restarts_on_the_spot
        del self.balances[1 if self.is_lost else -part_count :]
        return not self.is_lost

    def note_fragile(self):
        pass


def make_run(*transfers, clock=lambda: 0.0, has_lease=lambda: True):
    """Each transfer has the cents for each of its keys."""
    entries = []
    for number, transfer in enumerate(transfers):
        parts = [("Wallet", "", cents) for cents in transfer.values()]
        entries.append(Entry(number, Transact(parts), parts, [*transfer]))
        for key in transfer:
            key.transaction_count += 1
    return ShareRun(entries, len(entries), clock, has_lease)


def list_outcomes(run):
    return [entry.outcome for entry in run.entries]


def test_the_refusal_of_a_payer_does_not_touch_the_busiest_key():
    shop = Key()
    run = make_run({shop: 1, Key(): -1}, {shop: 1, Key(): -6}, {shop: 1, Key(): -1})
    run.settle(())
    assert list_outcomes(run) == [Outcome.YES, Outcome.REFUSED, Outcome.YES]
    assert (shop.balances, shop.run_count) == ([5, 6, 7], 2)


def test_an_undo_takes_with_it_all_that_has_seen_it():
    first, second, third, other = (Key() for _ in range(4))
    run = make_run(
        {first: 4}, {first: -1, second: 1}, {second: 1, third: 1}, {first: 2}, {other: 1}
    )
    run.settle(())
    assert run.entries[3].outcome is Outcome.REFUSED
    run.settle({0})
    assert list_outcomes(run) == [
        Outcome.AGAIN,
        Outcome.YES,
        Outcome.YES,
        Outcome.AGAIN,
        Outcome.YES,
    ]
    assert (first.balances, third.run_count, other.run_count) == ([5, 4], 2, 1)


def test_no_handler_runs_again_without_a_lease():
    key = Key()
    leases = [True]
    run = make_run({key: 1}, {key: 1}, has_lease=lambda: bool(leases))
    run.settle(())
    leases.clear()
    run.settle({0})
    assert (key.run_count, run.entries[1].outcome) == (2, Outcome.OBSTACLE)


def test_a_round_leaves_those_beyond_its_time_to_the_next_batch():
    key = Key()
    run = make_run(*[{key: 0}] * 4, clock=lambda: key.run_count * batches.ROUND_S * 0.6)
    run.settle(())
    assert list_outcomes(run) == [Outcome.YES] * 2 + [Outcome.AGAIN] * 2


@pytest.mark.parametrize("seed", range(runs(300, quick=30)))
def test_after_each_round_the_keys_are_as_if_only_the_agreed_had_run(seed):
    rng = random.Random(seed)
    keys = [Key(restarts_on_the_spot=rng.random() < 0.8) for _ in range(4)]
    transfers = [{key: rng.randint(-4, 4) for key in rng.sample(keys, 2)} for _ in range(12)]
    run = make_run(*transfers)
    left_out = set()
    for _ in range(4):
        run.settle(left_out)
        balances = dict.fromkeys(keys, 5)
        for entry, transfer in zip(run.entries, transfers, strict=True):
            if entry.outcome is Outcome.REFUSED:
                assert str(entry.result) == str(balances[entry.refuser])
            if entry.outcome is Outcome.YES:
                assert entry.number not in left_out
                balances |= {key: balances[key] + cents for key, cents in transfer.items()}
                assert entry.result == [[balances[key]] for key in transfer]
        assert balances == {key: key.balances[-1] for key in keys}
        left_out.add(rng.randrange(len(transfers)))


# --- the leader ---


def make_entries(*outcomes):
    entries = [Entry(number, Transact([]), []) for number in range(len(outcomes))]
    for entry, outcome in zip(entries, outcomes, strict=True):
        entry.end(outcome)
    return entries


def make_peer(size):
    peer = PeerShare()
    peer.entries.update(enumerate(make_entries(*[None] * size)))
    return peer


def report(peer, agreement, *outcomes, writes=None):
    peer.begin_round(agreement.left_out)
    reported = [(number, outcome, None) for number, outcome in enumerate(outcomes)]
    peer.take_report(Report(reported, has_changes=True, writes=writes), len(outcomes))


def test_a_peer_may_seal_only_when_all_others_agree():
    peers = [make_peer(2), make_peer(2)]
    agreement = Agreement(make_entries(Outcome.YES, Outcome.YES), peers)
    assert agreement.plan_first_round()[:2] == (peers, False)
    report(peers[0], agreement, Outcome.YES, Outcome.YES)
    report(peers[1], agreement, Outcome.YES, Outcome.REFUSED)
    assert agreement.plan_round(has_own_changes=True)[:2] == (peers[:1], True)


def test_a_change_after_a_seal_fails_the_batch():
    peer = make_peer(2)
    own = make_entries(Outcome.YES, Outcome.YES)
    agreement = Agreement(own, [peer])
    report(peer, agreement, Outcome.YES, Outcome.YES, writes=[b"write"])
    own[0].end(Outcome.OBSTACLE)
    with pytest.raises(BatchFailed):
        agreement.plan_round(has_own_changes=True)


def test_a_batch_whose_commit_is_refused_runs_again_in_quarters():
    refusal = RowRefused("wallets", "too rich")
    failure = BatchFailed("refused", refusal)
    entries = make_entries(Outcome.YES)
    assert leading.judge(entries, failure, 64, 256)[:3] == (Outcome.AGAIN, None, 16)
    assert leading.judge(entries, failure, 3, 4)[:3] == (Outcome.AGAIN, None, 1)
    assert leading.judge(entries, failure, 1, 1)[:2] == (Outcome.REFUSED, refusal)
