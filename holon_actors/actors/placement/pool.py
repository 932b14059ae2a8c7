"""Connects a pool with `size=PerNode(n)` to the eligible hosts."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel._node_pool import NodePoolCell
from holon_actors.actors.placement.cell import Pin

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.placement.host_link import HostLink
    from holon_actors.actors.placement.spec import Remote

__all__ = ["RemotePoolCell"]


class RemotePoolCell(NodePoolCell):
    """A pool whose workers of class `cls` are remote children, each tied to its host."""

    def __init__(self, spec: Remote, cls: type[Actor], arguments: list[Any], *args: Any) -> None:
        super().__init__(*args)
        self._spec = spec
        self._packed_arguments = arguments
        self._hosts = self.system._placement.hosts(spec, cls, self)
        self._hosts.listeners[self.note_hosts] = None

    def _eligible_hosts(self) -> Collection[HostLink]:
        if self.size:
            return self._hosts.eligible().values()
        if not self._hosts.is_settled:  # or the quickest would get all keys and broadcasts so far
            return ()
        hosts = self._hosts.eligible().values()
        if not hosts:
            self._hosts.warn_of_none()
        return hosts

    def _worker_kind(self, host: HostLink) -> Callable[..., Cell]:
        pin = Pin(host, self.take_back, self._packed_arguments)
        return self.system._placement.cell_kind(self._spec, pin)

    def _release_dispatcher(self) -> None:
        del self._hosts.listeners[self.note_hosts]
        self._hosts.release(self)
