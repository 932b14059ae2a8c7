"""Makes a recovered log ready for new records.

`recovery.py` only reads, and finds where the valid records end. The repair cuts off what follows
them, makes them durable, and deletes the files that the log no longer needs.

A *segment* is one file of the log, and a *record* is one write to it.
"""

from collections.abc import Sequence

from holon_actors.distributed.consensus.storage.journal import Segment
from holon_actors.distributed.consensus.storage.record_reader import offset_of
from holon_actors.distributed.consensus.storage.recovery import Extent, Found
from holon_actors.distributed.consensus.storage.segments import segment_name
from holon_actors.storage import Disk


async def repair(disk: Disk, log: Found, leftovers: Sequence[str]) -> list[Segment]:
    """Return the segments of the log, open and durable. Raises `StorageError`; the call can then be
    repeated.

    Useless files are deleted last, as they are needed until their replacement is durable. Records
    that may not be durable count from now on, so they are written again: after a failed write the
    operating system may regard them as written although they are not.
    """
    segments = [await _repaired(disk, extent, log.synced) for extent in log.segments]
    await disk.sync_names()
    useless = [*map(segment_name, log.useless), *leftovers]
    for name in useless:
        disk.remove(name)
    if useless:
        # If a crash brought a deleted segment back, it could be taken for the continuation of newer
        # records.
        await disk.sync_names()
    return segments


async def _repaired(disk: Disk, extent: Extent, synced: int) -> Segment:
    """Open a segment, cut off its invalid end, and rewrite the records after number `synced`."""
    file = disk.open(segment_name(extent.segment))
    offset = extent.end
    if extent.last > synced:
        offset = offset_of(file.read(0, extent.end), extent.end, synced + 1)
    has_tail = file.size > extent.end
    if has_tail:
        file.truncate(extent.end)
    if offset < extent.end:
        file.write(offset, file.read(offset, extent.end - offset))
    if has_tail or offset < extent.end:
        await file.sync()
    return Segment(file, extent.segment, extent.first, extent.end)
