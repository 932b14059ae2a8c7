"""Explains why a router has no node for a service."""

from __future__ import annotations

from holon_actors.mesh.errors import MeshError, NoHealthyEndpoint, ServiceNotFound
from holon_actors.mesh.service_table import ServiceTable
from holon_actors.serving.errors import listed

__all__ = ["missing_service"]


def missing_service(table: ServiceTable, name: str, version: str | None) -> MeshError:
    """Return the error for a service that the table does not have."""
    if ending := table.ending(name, version):
        return NoHealthyEndpoint(name, "the nodes that have it take no more calls", ending)
    versions = table.versions(name)
    if version is not None and versions:
        return ServiceNotFound(name, f"no version {version!r}; there is {listed(versions)}")
    flows = table.flows
    names = ", ".join(flows[:20]) + (", ..." if len(flows) > 20 else "")
    nodes = len(table.nodes)
    out_of_reach = table.out_of_reach
    if not nodes and out_of_reach:
        reason = next(iter(out_of_reach.values()))
        return NoHealthyEndpoint(name, f"no node answers: {reason}", out_of_reach)
    if not nodes and table.is_awaited:
        return NoHealthyEndpoint(name, "discovery has not answered yet")
    if not nodes:
        return ServiceNotFound(name, "discovery knows no node that answers")
    text = f"none of {nodes} nodes has it; there is {names or 'none'}"
    if out_of_reach:
        text += f"; another is not used: {next(iter(out_of_reach.values()))}"
    return ServiceNotFound(name, text, out_of_reach)
