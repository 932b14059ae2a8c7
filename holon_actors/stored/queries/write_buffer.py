"""The rows of a key, as a command changes them."""

from collections.abc import Callable, Iterable

from holon_actors.persistence.rows import EntityHead, KeyBuffer, Reminder
from holon_actors.storage.store import ABSENT


class WriteBuffer(KeyBuffer):
    """A key as it will be after the write of a command."""

    keeps_empty_head = False

    def __init__(
        self,
        head: EntityHead,
        row_version: int,
        reminders: Iterable[Reminder],
        new_row_version: Callable[[], int],
    ) -> None:
        super().__init__(head, row_version, reminders, new_row_version)
        if row_version != ABSENT and head.owner is None and head.is_empty:
            # A stored actor has deleted this key, and has listed its empty row.
            self._indexed[self.name.deleted_key] = b""
