"""Whether a coordinator has accepted a worker, and if none has, why not."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

__all__ = ["Admission"]

_NO_RESPONSE = "no response yet"


class Admission:
    """Written by the worker's actor, and read by its readiness check. `join` has the addresses
    that the worker dials. Without any, it only waits to be dialled, and is always ready.
    """

    def __init__(self, join: Sequence[str] = ()) -> None:
        self._reasons = {_without_options(url): _NO_RESPONSE for url in join}
        self._coordinators: set[Hashable] = set()

    @property
    def why_not_ready(self) -> str | None:
        """None while a coordinator has the worker, or else what is wrong at each address."""
        if self._coordinators or not self._reasons:
            return None
        reasons = "; ".join(f"{url}: {why}" for url, why in self._reasons.items())
        return f"no coordinator has accepted this worker: {reasons}"

    def note_link(self, url: str, failure: str | None) -> None:
        """Note that the link to an address is up, or why it is not."""
        self._reasons[_without_options(url)] = failure or _NO_RESPONSE

    def add(self, coordinator: Hashable) -> None:
        """Note that a coordinator has responded."""
        self._coordinators.add(coordinator)

    def discard(self, coordinator: Hashable) -> None:
        """Note that a coordinator is gone."""
        self._coordinators.discard(coordinator)

    def clear(self) -> None:
        """Forget all coordinators."""
        self._coordinators.clear()


def _without_options(url: str) -> str:
    return url.partition("?")[0]
