"""The private names of Ray that the backend needs.

Other modules reach these names only through this one, and `tests/private_names/test_ray.py` checks
each. It is imported when a coordinator connects to Ray. So if a version of Ray lacks the key-value
store, which every long task needs, connecting fails with an error that names that version.
"""

from collections.abc import Callable
from importlib import import_module
from typing import Any

from ray.util.client import ray as ray_client

from holon_actors.util.private_names import missing_private_name


def _key_value_function(name: str) -> Callable[..., Any]:
    try:
        function: Callable[..., Any] = getattr(import_module("ray.experimental.internal_kv"), name)
    except ImportError, AttributeError:
        raise missing_private_name("ray", f"internal_kv.{name}", "running flows on Ray") from None
    return function


# The key-value store of the cluster's head node. Each takes a `namespace` by keyword.
kv_put = _key_value_function("_internal_kv_put")
kv_get = _key_value_function("_internal_kv_get")
kv_list = _key_value_function("_internal_kv_list")
kv_delete = _key_value_function("_internal_kv_del")


def client_address() -> str | None:
    """Return the HOST:PORT to which Ray Client is connected, or None."""
    worker = ray_client.get_context().client_worker
    if worker is None:
        return None
    try:
        return worker._conn_str  # type: ignore[no-any-return]
    except AttributeError:
        feature = "sharing a connection of Ray Client by its address, and not as 'ray://auto',"
        raise missing_private_name("ray", "Worker._conn_str", feature) from None
