"""The *baseline* of a type: the fields of its state when a release after 0.14.0 first hosted it.

A state that 0.14.0 has stored may be older than a removal and an unrelated addition, which that
release has accepted. So only the changes since the baseline can make it look renamed. The baseline
is one row with wire names, and never changes.

Holon 0.15.0 has that row under an *old* key, and creates it before it loads any state. So the fill
of a SQL table removes it, and its return shows that this release has run: see `sql.status`.
"""

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import keys, pack, unpack
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.states.codec import StateCodec


class Baseline:
    """The baseline of one type in one store. `names` is None until it has been found."""

    def __init__(self, codec: StateCodec) -> None:
        self.names: list[str] | None = None
        self.old_key = keys.OLD_BASELINES + keys.text(codec.name)
        self._key = keys.BASELINES + keys.text(codec.name)
        self._own_names = codec.wire_names

    async def read(self, connection: StoreConnection) -> None:
        """Look for the row, unless it has been found."""
        if self.names is None:
            row, old_row = await connection.get([self._key, self.old_key])
            row = row or old_row
            if row is not None:
                self.names = list(unpack(row.value)[0])

    async def establish(self, connection: StoreConnection) -> None:
        """Read the row, or create it from today's class. Only a host does so."""
        await self.read(connection)
        while self.names is None:
            value = pack(list(self._own_names))
            await connection.write(Write(self._key, ABSENT, connection.new_row_version(), value))
            await self.read(connection)

    def add_move(self, write: Write) -> Write:
        """Return a write that also moves the baseline away from its old key."""
        assert self.names is not None
        return write._replace(puts=[(self._key, pack(self.names))], deletes=[self.old_key])
