"""The state machine that a group replicates. Users of Raft write a subclass of `StateMachine`.

All members apply the same commands in the same order. So the state is the same everywhere if
`apply` depends only on the state and the command: not on a clock, random numbers, the order of a
set, a file or the network. Commands, requests, results and snapshots are codec values: plain
values, containers and `@message` classes, which must be imported in the process of every member.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from holon_actors.errors import ConfigError

_PART_BYTES = 1 << 20  # the size after which a part of a snapshot ends


class StateMachine:
    """Base class of the state that a Raft group replicates, and of the code that changes it.

    Override `apply`, `query`, `snapshot` and `restore`. They are called on the event loop, one at a
    time, and must be quick: a slow call blocks everything else in the process.

    Example:
        from holon_actors.distributed.consensus import StateMachine

        class Total(StateMachine):
            total = 0

            def apply(self, amount):
                self.total += amount
                return self.total

            def query(self, request):
                return self.total

            def snapshot(self):
                return self.total

            def restore(self, state):
                self.total = state

        assert Total().apply(2) == 2
    """

    __slots__ = ()

    def apply(self, command: Any) -> Any:
        """Change the state. The return value, which the codec must be able to serialize, is the
        result of `propose`.

        An exception is a result too: `propose` raises `CommandFailed`, the same on every member,
        and the member continues with the next entry. Changes made before the exception are kept, so
        validate the command before you change anything. A MemoryError stops the member instead,
        because the other members may have had enough memory.
        """
        raise NotImplementedError

    def query(self, request: Any) -> Any:
        """Return the result of a read. Must not change the state, because a read runs on one member
        only.

        Raise `consensus.NotYet` if there is no result yet, for example when a client waits for a
        change. The read then waits at the member, which calls `query` repeatedly, so it must be
        quick.
        """
        raise NotImplementedError(f"{type(self).__name__} does not override query()")

    def snapshot(self) -> Any:
        """Return the whole state as one serializable value, which `restore` accepts. It is
        serialized in one step: for a state of more than a few megabytes, override `snapshot_parts`
        instead.
        """
        raise NotImplementedError

    def restore(self, state: Any) -> None:
        """Replace the whole state by a value that `snapshot` returned on any member."""
        raise NotImplementedError

    # --- optional ---

    def snapshot_parts(self) -> Iterable[Any]:
        """Yield the whole state in parts, for a large state. The member fetches, serializes and
        writes the parts one by one, between other work. It keeps applying commands meanwhile, so
        the parts must show the state at the time of the call, for example by means of a shallow
        copy.
        """
        yield self.snapshot()

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None] | None:
        """Replace the whole state by the parts from `snapshot_parts`.

        A generator runs between other work, from one `yield` to the next, and no other method is
        called before its end. If a newer snapshot arrives, the generator is abandoned, and the
        newer snapshot is restored from the start.

        Without this method, a member rejects a snapshot of several parts with `ConfigError`.
        """
        self.restore(next(parts))
        return None

    def advance(self, now: float) -> None:
        """Receive the group's time, `now`, in seconds since the group was bootstrapped.

        The time comes from the log, so it is the same on all members. It never goes backwards, runs
        at most as fast as the fastest member's clock, and stands still while there is no leader.
        Called before the commands that were proposed at that time, and when `deadline` is due.
        """

    def deadline(self) -> float | None:
        """Return the group's time at which `advance` has to be called even if no command comes, or
        None.
        """
        return None

    def wait_topic(self, request: Any) -> str | None:
        """Return what a read that raised `NotYet` waits for, such as a key. It is then repeated
        only if one of `changed_topics` starts with this string. None: after every command.
        """
        return None

    def changed_topics(self) -> Iterable[str] | None:
        """Return the topics that have changed since the last call, or None for all. They are not a
        part of the replicated state.
        """
        return None

    def after_recovery(self, floor: int) -> None:
        """Raise counters that must never go back, such as IDs, to `floor`. Called at the first
        start after `force_new_group`, which may have lost the latest commands. `floor` is the Unix
        time in microseconds. The other members get the resulting state as a snapshot.
        """


# A state machine has to override at least one method of each group.
_NEEDED = (("apply",), ("snapshot", "snapshot_parts"), ("restore", "restore_parts"))


def check_machine(machine: StateMachine) -> None:
    """Check that a state machine overrides the required methods. A missing method would otherwise
    fail only when a snapshot is needed, and then on all members. Raises `ConfigError`.
    """
    if isinstance(machine, type):
        raise ConfigError(f"machine= takes an instance: {machine.__name__}()")
    kind = type(machine)
    for names in _NEEDED:
        if all(getattr(kind, name, None) is getattr(StateMachine, name) for name in names):
            raise ConfigError(
                f"{kind.__name__} must implement {' or '.join(names)}: see StateMachine"
            )


def split_into_parts[T](
    values: Iterable[T], size_of: Callable[[T], int], count_max: int | None = None
) -> Iterator[list[T]]:
    """Split the values of a snapshot into parts that can be packed in a short time."""
    part: list[T] = []
    size = 0
    for value in values:
        part.append(value)
        size += size_of(value)
        if len(part) == count_max or size >= _PART_BYTES:
            yield part
            part = []
            size = 0
    if part:
        yield part
