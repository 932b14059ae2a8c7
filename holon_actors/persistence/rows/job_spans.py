"""The span of a job in its trace. The job's *head*, the row with its state, stores that span.

The ids of the span follow from the job's *nonce*, the random bytes that tell it from other jobs
with the same id.
"""

from hashlib import blake2b
from typing import Literal, NamedTuple

from holon_actors.trace_context import TraceContext


class JobSpan(NamedTuple):
    """The current span of a job in its trace, as the job's row stores it.

    A span lasts from the submission until the job finishes or pauses, on any number of engines. It
    is recorded once, by the engine that makes that write. If a client makes the write, the span is
    left "due" for the next engine that polls. A job that continues after that gets a further span.
    """

    trace_id: str
    span_id: str
    sampled: bool
    parent_id: str  # "" if the trace starts with the job
    phase: Literal["open", "due", "recorded"] = "open"
    started_at: float | None = None  # None for the first span, which starts with the job
    # The trace's `tracestate` and `baggage`. They are stored here only for the `JobUpdate` of a
    # subscriber. The job's code gets them from `JobInput`.
    state: str = ""
    baggage: str = ""

    @classmethod
    def of(cls, stored: list[object]) -> JobSpan:
        """Return what `Head.span` holds."""
        return cls._make(stored[: len(cls._fields)])

    @classmethod
    def below(cls, parent: TraceContext, nonce: bytes) -> JobSpan:
        """Return the first span of a job. Its id follows from the nonce, so it is the same for a
        stored head that lacks the span.
        """
        return cls(parent.trace_id, _digits(nonce, 8), parent.sampled, parent.span_id)

    @classmethod
    def root(cls, nonce: bytes, *, sampled: bool) -> JobSpan:
        """Return the first span of a job that was submitted outside of any trace."""
        return cls(_digits(nonce, 16), _digits(nonce, 8), sampled, "")

    def opened(self, now: float) -> JobSpan:
        """Return the span in which the job continues."""
        if self.phase != "recorded":
            return self._replace(phase="open")
        return self._replace(
            span_id=_digits(self.span_id.encode(), 8),
            parent_id=self.parent_id or self.span_id,  # a trace has one root
            phase="open",
            started_at=now,
        )

    def context(self) -> TraceContext:
        """Return the context of what the job causes."""
        return TraceContext(self.trace_id, self.span_id, self.sampled, self.state, self.baggage)


def _digits(seed: bytes, size: int) -> str:
    return blake2b(seed, digest_size=size).hexdigest()
