"""The metrics of an actor system as a registry of `prometheus-client`.

A program adds metrics of its own to the registry. They are then at `/metrics` of the servers that
use the system, beside those of Holon.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.errors import MissingExtra

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from holon_actors.actors import ActorSystem


def metrics_registry(system: ActorSystem) -> CollectorRegistry:
    """Return the Prometheus registry of an actor system, with the metrics of everything that runs
    on the system. Repeated calls return the same registry.

    To add your own metrics, pass it as `registry=` when you create them. Raises `MissingExtra`
    without `prometheus-client`.

    Metrics that you add to it also appear at `/metrics` of the program's servers.
    """
    try:
        from holon_actors.viz.metrics.collecting import registry_of  # noqa: PLC0415  # an extra
    except ImportError as error:
        raise MissingExtra("viz", "metrics_registry") from error
    return registry_of(system)
