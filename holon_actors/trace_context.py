"""Propagation of the trace that a call belongs to, by W3C Trace Context: `traceparent` and
`tracestate`.

Each call keeps the trace's id and creates a new span id. A header that is malformed is dropped, and
a new trace starts, as the standard requires. W3C `baggage` is propagated unchanged.
"""

import re
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass

from holon_actors.util.random_source import RandomSource

__all__ = ["TraceContext", "current_trace", "valid_baggage"]

_HEADER = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?")
_NEITHER_ZERO = 1 << 64 | 1  # an id of zeros only would be malformed
_STATE_MAX = 512  # characters; a longer one is dropped, as the standard allows
# In characters. The standard allows 8,192, but HTTP and gRPC servers reject that many.
_BAGGAGE_MAX = 4_096


# The class is not frozen, because a frozen one takes longer to create for each call.
@dataclass(slots=True)
class TraceContext:
    """Identifies a trace, and the span in it that the running code belongs to."""

    trace_id: str  # 32 hexadecimal digits
    span_id: str  # 16 hexadecimal digits
    sampled: bool = True
    state: str = ""  # `tracestate`, which is for vendors and passed on unchanged
    baggage: str = ""  # the header, such as "tenant=7,plan=free"

    @classmethod
    def begin(cls, rng: RandomSource) -> TraceContext:
        """Return the context of a new trace."""
        digits = (rng.getrandbits(192) | _NEITHER_ZERO).to_bytes(24, "big").hex()
        return cls(digits[:32], digits[32:])

    @classmethod
    def parse(
        cls, traceparent: str, tracestate: str = "", baggage: str = ""
    ) -> TraceContext | None:
        """Parse a `traceparent` header. Return None if the header is malformed."""
        match = _HEADER.fullmatch(traceparent.strip()) if traceparent else None
        if match is None:
            return None
        version, trace_id, span_id, flags, more = match.groups()
        if version == "ff":
            return None
        if version == "00" and more:  # only later versions may have further fields
            return None
        if not int(trace_id, 16) or not int(span_id, 16):
            return None
        state = _header_text(tracestate) if len(tracestate) <= _STATE_MAX else ""
        return cls(trace_id, span_id, bool(int(flags, 16) & 1), state, valid_baggage(baggage))

    @classmethod
    def from_headers(cls, headers: Mapping[str, str]) -> TraceContext | None:
        """Return the context in `headers`, whose names must be lowercase, or None if they contain
        none.
        """
        parent = headers.get("traceparent")
        if not parent:
            return None
        return cls.parse(parent, headers.get("tracestate", ""), headers.get("baggage", ""))

    @classmethod
    def _of_parts(cls, parts: Sequence[str] | None) -> TraceContext | None:
        """Return the context that `_parts` has described, if any."""
        return cls.parse(*parts[:3]) if parts else None

    def _parts(self) -> list[str]:
        """Return the headers as they are stored: `traceparent`, `tracestate` and `baggage`."""
        return [self.traceparent, self.state, self.baggage]

    def headers(self) -> dict[str, str]:
        """Return all headers for the next call."""
        headers = {
            "traceparent": self.traceparent,
            "tracestate": self.state,
            "baggage": self.baggage,
        }
        return {name: text for name, text in headers.items() if text}

    @property
    def traceparent(self) -> str:
        """The `traceparent` header for the next call."""
        return f"00-{self.trace_id}-{self.span_id}-{int(self.sampled):02x}"

    def child(self, rng: RandomSource) -> TraceContext:
        """Return the context of a child span."""
        span_id = (rng.getrandbits(64) | 1).to_bytes(8, "big").hex()
        return TraceContext(self.trace_id, span_id, self.sampled, self.state, self.baggage)


def valid_baggage(text: str) -> str:
    """Return the part of a `baggage` header that can be propagated: its first entries, none of them
    truncated.
    """
    if len(text) > _BAGGAGE_MAX:
        text = text[: _BAGGAGE_MAX + 1].rpartition(",")[0]
    return _header_text(text)


def _header_text(text: str) -> str:
    """Return `text` if every protocol accepts it in a header, and otherwise "". Text from Kafka
    may contain any bytes.
    """
    text = text.replace("\t", " ").strip(" ")
    return text if text.isascii() and text.isprintable() else ""


current_trace: ContextVar[TraceContext | None] = ContextVar("holon_trace_context", default=None)
