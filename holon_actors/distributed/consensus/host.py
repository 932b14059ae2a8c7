"""The actor system and the log directory that members in one process share.

`RaftHost` owns both. Each `RaftGroup` creates a host of its own, unless it is given one to share
with the members of other groups.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Self

from holon_actors.actors import ActorSystem
from holon_actors.actors.remote.endpoints import absolute_url
from holon_actors.distributed.consensus.apply.snapshot_codec import check_readable
from holon_actors.distributed.consensus.errors import RaftError
from holon_actors.distributed.consensus.metrics import read_log
from holon_actors.distributed.consensus.storage import LogStore
from holon_actors.errors import ConfigError
from holon_actors.storage import Disk, OsDisk
from holon_actors.telemetry.metric_values import Readings
from holon_actors.util.user_errors import add_note

if TYPE_CHECKING:
    from holon_transports.security import Curve


# A lost peer is detected within two heartbeats, which is short compared to an election.
_HEARTBEAT_S = 0.5


class RaftHost:
    """Lets members of several Raft groups in one process share connections and disk syncs.

        async with RaftHost("a", "tcp://127.0.0.1:7501", data_dir=path) as host:
            orders = RaftGroup("a", members, Orders(), group="orders", host=host)
            stock = RaftGroup("a", members, Stock(), group="stock", host=host)

    With `system`, the host uses that actor system and does not stop it. Otherwise it creates one
    with the name `node_id` that listens at `address`. With `disk`, the host uses that instead of a
    data directory. The log is read when the host is entered, so a member that has stopped can only
    be restarted with a new host.
    """

    def __init__(
        self,
        node_id: str,
        address: str | None = None,
        data_dir: str | Path | None = None,
        *,
        system: ActorSystem | None = None,
        disk: Disk | None = None,
        security: Curve | None = None,
        insecure: bool = False,
    ) -> None:
        if (data_dir is None) == (disk is None):
            raise ConfigError("a member needs data_dir=, the directory for its log")
        if system is None:
            if address is None:
                raise ConfigError("a member needs an address to listen at, or system=")
            system = ActorSystem(
                node_id,
                bind=absolute_url(address).partition("?")[0],
                security=security,
                insecure=insecure,
                heartbeat=_HEARTBEAT_S,
            )
            self._own_system: ActorSystem | None = system
        else:
            self._own_system = None
        self.node_id = node_id
        self.system = system
        self._data_dir = data_dir
        self._disk = disk
        self._own_disk: OsDisk | None = None
        self._store: LogStore | None = None

    @property
    def store(self) -> LogStore:
        """The log of all groups. Raises `ConfigError` before the host is entered."""
        if self._store is None:
            raise ConfigError("enter the host first: async with RaftHost(...) as host")
        return self._store

    @contextmanager
    def telling_folder(self) -> Iterator[None]:
        """Add the path of the data directory to errors about its contents."""
        try:
            yield
        except RaftError as error:
            if self._data_dir is not None:
                add_note(error, f"the data directory is {Path(self._data_dir).absolute()}")
            raise

    async def start(self) -> None:
        """Start listening and open the log. Raises `LogCorrupted`, `FolderMismatch`,
        `SnapshotCorrupted`, `DiskLocked` if another member uses the data directory, other kinds of
        `StorageError`, and the errors of binding the address.
        """
        self.system.clock()  # the first use of the system starts listening
        disk = self._disk
        if disk is None:
            assert self._data_dir is not None
            disk = self._own_disk = OsDisk(self._data_dir, lock=True)
        with self.telling_folder():
            self._store = await LogStore.read(disk, self.node_id, check_content=check_readable)
        self.system.add_metrics(self._read_metrics)

    def _read_metrics(self, readings: Readings) -> None:
        read_log(self.store, readings)

    async def close(self) -> None:
        """Close the log, and the actor system and the disk if the host has created them."""
        self.system.remove_metrics(self._read_metrics)
        try:
            if self._own_system is not None:
                # Followers hold no election while a leader's data arrives, so its links end soon.
                self._own_system._transfers_end_at = -math.inf
                await self._own_system.shutdown()
            if self._store is not None:
                await self._store.close()
        finally:
            if self._own_disk is not None:
                self._own_disk.close()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()
