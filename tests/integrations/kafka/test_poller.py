"""Which partitions a member reads while the backlogs of some fill its buffer."""

from __future__ import annotations

from types import SimpleNamespace

from aiokafka import TopicPartition

from holon_actors.integrations.consuming.intake import Intake
from holon_actors.integrations.kafka.partition import Partition
from holon_actors.integrations.kafka.poller import Poller
from holon_actors.integrations.kafka.progress import PartitionProgress
from tests.integrations.kafka.fake_kafka import Record

BUFFER_SIZE = 4 * 2**20


class Consumer:
    """Returns one record of each partition in turn. `ends` has their numbers of records."""

    def __init__(self, ends: dict[TopicPartition, int]) -> None:
        self.ends = ends
        self.positions = dict.fromkeys(ends, 0)
        self._paused: set[TopicPartition] = set()

    def assignment(self):
        return set(self.ends)

    def paused(self):
        return set(self._paused)

    def pause(self, *names):
        self._paused.update(names)

    def resume(self, *names):
        self._paused.difference_update(names)

    def highwater(self, name):
        return self.ends[name]

    async def position(self, name):
        return self.positions[name]

    async def getmany(self, *names, timeout_ms, max_records):
        unread = [name for name, end in self.ends.items() if self.positions[name] < end]
        readable = sorted(set(unread) - self._paused, key=self.positions.get)
        fetched = {}
        for name in readable[:max_records]:
            fetched[name] = [Record(*name, self.positions[name], b"x" * 10_000)]
            self.positions[name] += 1
        return fetched


async def test_a_quiet_partition_is_read_after_the_backlogs_have_filled_their_share():
    quiet, *busy = (TopicPartition("in", number) for number in range(33))
    consumer = Consumer({quiet: 0} | dict.fromkeys(busy, 5_000))
    partitions = {name: Partition(name, PartitionProgress(0), None) for name in consumer.ends}
    session = SimpleNamespace(
        intake=Intake(slots=0), outbox=[], running=[], has_capacity=True, waits_for_writes=False
    )
    poller = Poller(consumer, session, partitions, buffer_size=BUFFER_SIZE, read_max=None)
    for _ in range(50):
        await poller.poll(set(), wait_ms=0)
    assert consumer.paused() == set(busy)
    assert BUFFER_SIZE / 2 < sum(state.size for state in partitions.values()) < BUFFER_SIZE
    consumer.ends[quiet] = 1
    await poller.poll(set(), wait_ms=0)
    assert len(partitions[quiet].buffer) == 1
