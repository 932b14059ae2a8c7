"""When each node of a flow ran, as a line of text."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.runtime import Span

__all__ = ["waterfall"]

WIDTH = 32
RAN, IDLE = "█", "·"


def waterfall(spans: Sequence[Span], width: int = WIDTH) -> dict[str, str]:
    """Return a line for each node's path. It stands for the whole run, and has blocks where the
    node ran. A run is shown even if it was shorter than a block.
    """
    end = max((span.start + span.duration for span in spans), default=0.0)
    begin = min((span.start for span in spans), default=0.0)
    scale = width / (end - begin) if end > begin else 0.0
    lines: dict[str, list[str]] = {}
    for span in spans:
        line = lines.setdefault(span.path, [IDLE] * width)
        first = min(int((span.start - begin) * scale), width - 1)
        last = min(int((span.start + span.duration - begin) * scale), width - 1)
        line[first : last + 1] = [RAN] * (last + 1 - first)
    return {path: "".join(line) for path, line in lines.items()}
