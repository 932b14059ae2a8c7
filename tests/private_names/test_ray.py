"""The private names of Ray still exist, and take the arguments that Holon passes."""

from __future__ import annotations

import inspect
import os
from importlib.metadata import version
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.services("backends"),
    pytest.mark.skipif(
        find_spec("ray") is None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason="Ray is not installed",
    ),
]


def test_the_key_value_store_takes_a_namespace() -> None:
    from holon_actors.distributed.backends import ray_private

    inspect.signature(ray_private.kv_put).bind("key", b"value", namespace=b"holon")
    for function in (ray_private.kv_get, ray_private.kv_list, ray_private.kv_delete):
        inspect.signature(function).bind("key", namespace=b"holon")


def test_ray_client_keeps_its_address() -> None:
    from ray.util.client.worker import Worker

    from holon_actors.distributed.backends import ray_private

    assert ray_private.client_address() is None
    # The constructor connects to a cluster, which this test does not start.
    assert "self._conn_str = conn_str" in inspect.getsource(Worker.__init__)


def test_a_missing_function_is_reported_with_the_version_of_ray() -> None:
    from holon_actors.distributed.backends import ray_private

    with pytest.raises(ImportError, match=f"_internal_kv_gone, which ray {version('ray')} does"):
        ray_private._key_value_function("_internal_kv_gone")
