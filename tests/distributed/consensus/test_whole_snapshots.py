"""A restart from a snapshot drops no part of a machine's state in silence."""

import pytest

from holon_actors import ConfigError
from holon_actors.distributed.consensus import RaftGroup, StateMachine
from holon_actors.distributed.consensus.machines import KeyValue
from holon_actors.testing import Simulation


def open_member(sim, machine):
    return RaftGroup("a", {"a": "sim://a"}, machine, system=sim.node("a"), disk=sim.disk("a"))


class Rows(StateMachine):
    """Writes each row as a part, and can read only one part."""

    rows = ()

    def apply(self, row):
        self.rows = [*self.rows, row]

    def snapshot_parts(self):
        return [[row] for row in self.rows]

    def restore(self, rows):
        self.rows = rows


class AllRows(Rows):
    def restore_parts(self, parts):
        self.rows = [row for part in parts for row in part]


class FirstRow(Rows):
    def restore_parts(self, parts):
        self.rows = next(parts)


async def store_rows(sim, rows):
    async with open_member(sim, Rows()) as group:
        for row in rows:
            await group.propose(row)
        await group.snapshot()


@pytest.mark.parametrize(("cls", "rows"), [(Rows, [1]), (FirstRow, [1, 2])])
def test_a_machine_may_read_one_part_if_there_is_no_other_or_if_it_chooses_to(cls, rows):
    async def scenario(sim):
        await store_rows(sim, rows)
        machine = cls()
        async with open_member(sim, machine):
            assert machine.rows == [1]

    Simulation(1).run(scenario)


def test_parts_that_restore_would_drop_are_an_error_and_stay_in_the_directory():
    async def scenario(sim):
        await store_rows(sim, [1, 2, 3])
        with pytest.raises(ConfigError, match="Rows must implement restore_parts"):
            async with open_member(sim, Rows()):
                pass
        machine = AllRows()
        async with open_member(sim, machine):
            assert machine.rows == [1, 2, 3]

    Simulation(1).run(scenario)


class Counting(KeyValue):
    count = 0

    def apply(self, command):
        self.count += 1
        return super().apply(command)


class Wrapping(Counting):
    def snapshot(self):
        return [super().snapshot(), self.count]

    def restore(self, state):
        store, self.count = state
        super().restore(store)


class Inheriting(Wrapping):
    pass


class WrappingParts(Counting):
    def snapshot(self):
        return [list(self.snapshot_parts()), self.count]

    def restore(self, state):
        parts, self.count = state
        list(self.restore_parts(iter(parts)))


class OmittingStore(Counting):
    def snapshot(self):
        return self.count

    def restore(self, state):
        self.count = state


class Deriving(Counting):
    def restore(self, state):
        super().restore(state)
        self.count = state[0]["revision"]


class InParts(Counting):
    def snapshot_parts(self):
        return [self.count, *super().snapshot_parts()]

    def restore_parts(self, parts):
        self.count = next(parts)
        return super().restore_parts(parts)


@pytest.mark.parametrize(
    ("before", "after", "count"),
    [
        (Wrapping, Wrapping, 2),
        (Inheriting, Inheriting, 2),
        (WrappingParts, WrappingParts, 2),
        (OmittingStore, OmittingStore, 2),
        (Deriving, Deriving, 2),
        (InParts, InParts, 2),
        (Counting, Deriving, 2),
        (Counting, Counting, 0),
        (Counting, Wrapping, 0),
        (Wrapping, Counting, 0),
    ],
)
def test_a_subclass_of_key_value_keeps_its_keys_and_the_state_that_it_saves(before, after, count):
    async def scenario(sim):
        async with open_member(sim, before()) as group:
            for key in ("a", "b"):
                await KeyValue.client(group).put(key, key.upper())
            await group.snapshot()
        machine = after()
        async with open_member(sim, machine) as group:
            assert machine.count == count
            assert await KeyValue.client(group).get("b") == "B"

    Simulation(1).run(scenario)


def test_a_direct_call_of_snapshot_has_the_state_of_a_subclass_once():
    assert Wrapping().snapshot() == [KeyValue().snapshot(), 0]
