"""The delays and the failures of a simulated disk. Its content is in `state`."""

import asyncio
import errno
from collections.abc import Callable
from functools import partial

from holon_actors.errors import ConfigError
from holon_actors.storage import StorageClosed, StorageError, SyncFailed
from holon_actors.storage.group_commit import Told
from holon_actors.testing._choices.chance import chance
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._loop.timing import Timing
from holon_actors.testing.profiles import DiskProfile

# Operations that fail with the probability `error` of the profile. The others in `VERBS` fail only
# by `fail_next`.
_FAIL_BY_CHANCE = ("read", "write", "truncate", "sync", "sync_names")
VERBS = (*_FAIL_BY_CHANCE, "open", "remove", "rename")


class Device:
    """Decides which operations fail, and how long a sync takes. `report` is called with kind and
    text for each fault.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        stream: Stream,
        node: str,
        profile: DiskProfile,
        report: Callable[[str, str], None],
    ) -> None:
        self.profile = profile
        self._timing = Timing(loop)
        self._stream = stream
        self._node = node
        self._report = report
        self._failures: list[str] = []  # operations that fail when they are used next
        self._syncs: dict[asyncio.Future[None], str] = {}  # running syncs, and their paths

    def draw(self, what: str, bound: int) -> int:
        return self._stream.draw(f"{self._node} disk {what}", bound)

    def chance(self, what: str, rate: float) -> bool:
        return chance(self._stream, f"{self._node} disk {what}", rate)

    def fail_next(self, verb: str, times: int) -> None:
        if verb not in VERBS:
            raise ConfigError(
                f"{verb!r} is not a disk operation; expected one of {', '.join(VERBS)}"
            )
        self._failures.extend([verb] * times)

    def check(self, verb: str, path: str) -> None:
        """Raise `StorageError` if the operation is to fail."""
        if self._fails(verb):
            self._report("failed", f"{verb} {path}")
            raise StorageError(path, verb, errno.EIO)

    def _fails(self, verb: str) -> bool:
        if verb in self._failures:
            self._failures.remove(verb)
            return True
        return verb in _FAIL_BY_CHANCE and self.chance(f"{verb} error", self.profile.error)

    def begin_sync(self, verb: str, path: str, settle: Callable[[], None], ended: Told) -> None:
        """Start a sync. When it succeeds, `settle` is called. Then `ended` is called with the error
        or None, in the context of the calling node.
        """
        error = SyncFailed(path, verb, errno.EIO) if self._fails(verb) else None
        if self.profile.lies and self.chance(f"{verb} lie", 0.5):
            settle = partial(self._report, "lied", path)  # The sync only reports success.
        label = f"{self._node} disk sync"
        due_ns = self._timing.now_ns + self.profile.sync.draw_ns(self._stream, label)
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        future.add_done_callback(lambda done: ended(done.exception()))
        self._syncs[future] = path
        # The device continues while the node is paused.
        neutral = self._timing.neutral
        self._timing.call_at_ns(due_ns, self._end_sync, future, error, settle, context=neutral)

    def _end_sync(
        self, future: asyncio.Future[None], error: SyncFailed | None, settle: Callable[[], None]
    ) -> None:
        path = self._syncs.pop(future, None)
        if path is None:
            return  # the node has crashed
        if error is not None:
            self._report("failed", f"{error.operation} {path}")
            future.set_exception(error)
            return
        settle()
        future.set_result(None)

    def abort(self) -> None:
        """Abort all running syncs, as the node has crashed."""
        syncs, self._syncs = self._syncs, {}
        for future, path in syncs.items():
            future.set_exception(StorageClosed(path, "sync"))
            future.exception()  # marks it as retrieved: the code that waited for it is gone
