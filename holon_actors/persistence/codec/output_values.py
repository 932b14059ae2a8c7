"""Converts the values of `flows.emit` and `flows.set_progress` to the bytes in a store."""

from contextlib import suppress

from holon_actors.persistence.codec.values import ValueTooLarge, dump, dump_for_callers

OUTPUT_VALUES_MAX = 1_000_000  # The limits for the whole output of one job.
OUTPUT_BYTES_MAX = 256 << 20
_VALUE_BYTES_MAX = 64 << 10
_ADVICE = "put the data in a file or an object store, and pass its name"


class OutputCodec:
    """Encodes and limits a job's output. It is a class, so a worker process can get it by name."""

    @staticmethod
    def dump(value: object, function: str) -> bytes:
        """Return the bytes of a value. Its classes need not be named by a type hint.

        Raises `CodecError` and `ValueTooLarge`.
        """
        with suppress(ValueTooLarge):
            data = dump_for_callers(value, any_class=True)
            if len(data) <= _VALUE_BYTES_MAX:
                return data
            # The copies of fields that are stored for callers do not count for the limit.
            if len(dump(value, any_class=True)) <= _VALUE_BYTES_MAX:
                return data
        raise ValueTooLarge(f"the value for flows.{function} is larger than 64 KB: {_ADVICE}")

    @staticmethod
    def is_full(count: int, size: int) -> bool:
        """Return whether a job with this many values and bytes may emit no further value."""
        return count >= OUTPUT_VALUES_MAX or size >= OUTPUT_BYTES_MAX

    @staticmethod
    def full_error() -> Exception:
        """Return the error for a value beyond the limits of a job's output."""
        limits = f"{OUTPUT_VALUES_MAX:,} values or {OUTPUT_BYTES_MAX >> 20} MB"
        return ValueTooLarge(f"the output of the job has reached its limit of {limits}: {_ADVICE}")
