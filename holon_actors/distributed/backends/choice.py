"""Turns the `backend=` address of a coordinator into a `Cluster`, and connects to it.

Dask and Ray are optional, so the module for either is imported only when an address names it.
"""

from importlib.util import find_spec

from holon_actors.distributed.backends.cluster import Cluster
from holon_actors.distributed.errors import NoWorkers
from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.util.secret_texts import hide_password


def cluster_at(url: object) -> Cluster:
    """Return the cluster at an address such as `dask://HOST:8786` or `ray://auto`.

    Raises `ConfigError` if the address is none of these, and `MissingExtra` if the cluster's own
    package is not installed.
    """
    if not isinstance(url, str):
        raise ConfigError(
            f"backend= takes an address, and not a {type(url).__name__}: pass 'dask://HOST:PORT'"
            " with the address of the scheduler, 'ray://auto' or 'ray://HOST:PORT'"
        )
    scheme, separator, address = url.partition("://")
    if not separator or not address or scheme not in ("dask", "ray"):
        raise ConfigError(
            f"backend={hide_password(url)!r}:"
            " expected 'dask://HOST:PORT', 'ray://auto' or 'ray://HOST:PORT'"
        )
    package = "distributed" if scheme == "dask" else "ray"
    if find_spec(package) is None:
        raise MissingExtra(scheme, f"backend={hide_password(url)!r}")
    if scheme == "dask":
        from holon_actors.distributed.backends.dask_cluster import DaskCluster  # noqa: PLC0415

        return DaskCluster(url, address)
    from holon_actors.distributed.backends.ray_cluster import RayCluster  # noqa: PLC0415

    return RayCluster(url, address)


async def connect(cluster: Cluster) -> None:
    """Connect for the first time. Raises `NoWorkers`."""
    try:
        await cluster.connect()
    except Exception as error:  # Dask and Ray raise errors of their own classes.
        raise NoWorkers(f"{cluster.url}: {type(error).__name__}: {error}") from error
