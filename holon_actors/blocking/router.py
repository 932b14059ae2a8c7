"""A router for code without `await`, which calls the flows of a mesh.

It wraps `holon_actors.mesh.Router`, and passes its calls to an event loop in a background thread.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Unpack, overload

from holon_actors import mesh
from holon_actors.blocking._loop import EndedByBlock, Loop
from holon_actors.flows.inputs import NO_INPUT

if TYPE_CHECKING:
    from holon_actors.mesh.options import CallOptions, RouterOptions, RoutingOptions


class Router(EndedByBlock):
    """Calls flows on the nodes of a mesh, from code without `await`. Takes the arguments of
    `holon_actors.mesh.Router`, except `system`.
    """

    @overload
    def __init__(self, **options: Unpack[RouterOptions]) -> None: ...
    @overload
    def __init__(self, **options: Any) -> None: ...
    def __init__(self, **options: Any) -> None:
        self._router = mesh.Router(**options)
        self._loop = Loop("router")
        with self._loop.closing_on_error():
            self._loop.run(self._router.start())

    @overload
    def call(self, service: str, data: Any = NO_INPUT, **options: Unpack[CallOptions]) -> Any: ...
    @overload
    def call(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any: ...
    def call(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any:
        """Run a flow on a node and return its result. See `holon_actors.mesh.Router.call` for
        arguments and errors.
        """
        return self._loop.run(self._router.call(service, data, **options))

    @overload
    def hedge(
        self, service: str, data: Any = NO_INPUT, **options: Unpack[RoutingOptions]
    ) -> Any: ...
    @overload
    def hedge(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any: ...
    def hedge(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any:
        """Like `call`, but ask a second node if the first is slow. See
        `holon_actors.mesh.Router.hedge`.
        """
        return self._loop.run(self._router.hedge(service, data, **options))

    @overload
    def stream(
        self, service: str, data: Any = NO_INPUT, **options: Unpack[RoutingOptions]
    ) -> Iterator[Any]: ...
    @overload
    def stream(self, service: str, data: Any = NO_INPUT, **options: Any) -> Iterator[Any]: ...
    def stream(self, service: str, data: Any = NO_INPUT, **options: Any) -> Iterator[Any]:
        """Yield the items of a flow that is a generator. See `holon_actors.mesh.Router.stream`."""
        items = self._loop.call(self._router.stream, service, data, **options)
        yield from self._loop.iterate(items)

    def describe(self) -> list[dict[str, Any]]:
        """Return the services that nodes offer, with what is known of their endpoints, as JSON."""
        return self._loop.call(self._router.describe)

    def stop(self) -> None:
        """Close the links to the nodes, and stop the thread. Does nothing if it is called again."""
        self._loop.run_unless_closed(self._router.stop())
        self._loop.close()

    def _end(self, *, failed: bool) -> None:
        self.stop()
