"""The private names of Ray that the backend needs.

Any version of Ray may change them, so `tests/private_names/test_ray.py` checks each one. Other
modules import them from here.
"""

from __future__ import annotations

from ray.experimental import internal_kv
from ray.util.client import ray as ray_client

# The key-value store of the cluster's head node. Each takes a `namespace` by keyword.
kv_put = internal_kv._internal_kv_put
kv_get = internal_kv._internal_kv_get
kv_list = internal_kv._internal_kv_list
kv_delete = internal_kv._internal_kv_del


def client_address() -> str | None:
    """Return the HOST:PORT to which Ray Client is connected, or None."""
    return getattr(ray_client.get_context().client_worker, "_conn_str", None)
