"""What a protocol and its `FlowServer` share while they turn a call's result into a response.

Only the protocol can encode a result, and that may still fail after the flow has succeeded. But
only the server knows when the flow's resources are open, and it keeps the counts.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors.runtime.result_reading import EarlyEncoder, RowCopier
from holon_actors.serving.large_results import is_large

if TYPE_CHECKING:
    from holon_actors.flows.calling.result_hook import ResultConverter
    from holon_actors.flows.signatures.last_functions import LastFunctions
    from holon_actors.runtime.result_changes import EncodedResult
    from holon_actors.serving.call import Call, Code
    from holon_actors.serving.statistics import FlowStatistics


@dataclass(slots=True, eq=False)
class Delivery:
    """The way of one call's result to its caller. The protocol sets the first two fields."""

    is_awaited: bool = False  # A success is counted only once the protocol has sent it.
    encode: Callable[[Any], EncodedResult | None] | None = None
    # The statistics and the start time of a success that is not counted yet.
    uncounted: tuple[FlowStatistics, float] | None = None
    early_encoder: EarlyEncoder | None = None

    def new_converter(self, last: LastFunctions, clock: Callable[[], float]) -> ResultConverter:
        """Return what converts the result before the resources of the last functions close."""
        if self.encode is None or not last.return_whole_result:
            return RowCopier(last.names)
        self.early_encoder = EarlyEncoder(last.names, self.encode, is_large, clock)
        return self.early_encoder

    def encoded_early(self, result: Any) -> Any:
        """Return what `encode` has made of the result, or None. Raises its error."""
        return None if self.early_encoder is None else self.early_encoder.take(result)

    def count(self, code: Code, clock: Callable[[], float]) -> None:
        """Count a success by what its caller gets. A running call is counted when it finishes."""
        self.is_awaited = False
        if self.uncounted is not None:
            statistics, started = self.uncounted
            self.uncounted = None
            statistics.count(code, clock() - started)


def delivery_of(call: Call) -> Delivery:
    """Return the delivery of a call. It is made at its first use, as many calls need none."""
    delivery = call._delivery
    if delivery is None:
        delivery = call._delivery = Delivery()
    return delivery
