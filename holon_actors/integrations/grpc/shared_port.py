"""A gRPC server in one of several processes, which all listen on one port."""

from __future__ import annotations

from holon_actors.integrations.grpc.server import GrpcServer

__all__ = ["SharedPortGrpcServer"]


class SharedPortGrpcServer(GrpcServer):
    """The kernel spreads new connections over the processes."""

    _shares_port = True

    async def retire(self, timeout: float) -> None:
        """Stop listening, ask clients to reconnect, and wait for the calls in flight."""
        assert self._listener is not None
        self._drain_delay_s = 0.0
        await self._listener.stop(timeout)
