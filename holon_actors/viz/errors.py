"""The errors of `visualize`."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.viz.errors.GraphvizMissing")
class GraphvizMissing(HolonError, FileNotFoundError):
    """Graphviz is not installed: install it, or choose a format that does not need it."""

    def __init__(self) -> None:
        super().__init__(
            "SVG needs Graphviz, and there is no `dot` on PATH: install it (on Debian or Ubuntu: "
            "apt install graphviz), or choose the dot or mermaid format"
        )


@wire_named("holon_actors.viz.errors.GraphvizFailed")
class GraphvizFailed(HolonError, RuntimeError):
    """Graphviz ran but did not produce an image. `reason` is its error message."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"dot failed: {reason}")
        self.reason = reason
