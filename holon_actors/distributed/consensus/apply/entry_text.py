"""Describes entries of the log as text, for the command line to show."""

from holon_transports.errors import CodecError

from holon_actors.distributed.consensus.apply.entry_codec import CommandKind, read_entry
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind
from holon_actors.distributed.consensus.wire.requests import LogLine

_TEXT_CHARS = 500
_READ_BYTES_MAX = 16 << 10  # decoding larger entries would block the member


def log_line(entry: Entry) -> LogLine:
    """Describe an entry, as far as it can be decoded here."""
    index, term, kind, data = entry
    try:
        name, text = _read(kind, data)
    except (CodecError, ValueError) as error:
        name = "unreadable"
        text = str(error)
    return LogLine(index, term, name, len(data), text[:_TEXT_CHARS])


def _read(kind: int, data: bytes) -> tuple[str, str]:
    if kind == EntryKind.NOOP:
        return "noop", ""
    if kind == EntryKind.CONFIGURATION:
        return "configuration", _members(Configuration.decode(data))
    if len(data) > _READ_BYTES_MAX:
        return "command", "too large to be shown"
    header, commands = read_entry(data)
    if header.kind == CommandKind.OPEN:
        return "open", ""
    if header.kind == CommandKind.CLOSE:
        return "close", f"session {header.number}"
    if header.kind == CommandKind.CLOCK:
        return "clock", f"{header.stamp:.3f} s"
    first_commands = ", ".join(repr(value) for _, value in commands[:3])
    more = f", and {len(commands) - 3} more" if len(commands) > 3 else ""
    return "command", f"session {header.number}: {first_commands}{more}"


def _members(configuration: Configuration) -> str:
    groups = [("voters", configuration.voters), ("outgoing", configuration.outgoing)]
    groups.append(("learners", configuration.learners))
    return "; ".join(f"{name} {', '.join(members)}" for name, members in groups if members)
