"""Finds the cluster that an address means."""

from __future__ import annotations

from importlib.util import find_spec

from holon_actors.distributed.backends.cluster import Cluster
from holon_actors.distributed.errors import NoWorkers
from holon_actors.errors import ConfigError, MissingExtra


def cluster_at(url: str) -> Cluster:
    """Return the cluster at an address such as `dask://HOST:8786` or `ray://auto`.

    Raises `ConfigError` if the address is none of these, and `MissingExtra` if the cluster's own
    package is not installed.
    """
    scheme, separator, place = url.partition("://")
    if not separator or not place or scheme not in ("dask", "ray"):
        raise ConfigError(
            f"backend={url!r}: expected 'dask://HOST:PORT', 'ray://auto' or 'ray://HOST:PORT'"
        )
    if find_spec("distributed" if scheme == "dask" else "ray") is None:
        raise MissingExtra(scheme, f"backend={url!r}")
    if scheme == "dask":
        from holon_actors.distributed.backends.dask_cluster import DaskCluster  # noqa: PLC0415

        return DaskCluster(url, place)
    from holon_actors.distributed.backends.ray_cluster import RayCluster  # noqa: PLC0415

    return RayCluster(url, place)


async def connect(cluster: Cluster) -> None:
    """Connect for the first time. Raises `NoWorkers`."""
    try:
        await cluster.connect()
    except Exception as error:  # the cluster's package has errors of its own
        raise NoWorkers(f"{cluster.url}: {type(error).__name__}: {error}") from error
