"""The lifetime of the clients that locks share. These tests need no server."""

import asyncio
import gc
import weakref

import pytest

from holon_actors.integrations.redis.shared_clients import SharedClient


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_shared_client_does_not_keep_an_abandoned_event_loop_alive():
    async def use_client():
        SharedClient.borrow("redis://127.0.0.1:1").give_back()  # This does not connect.
        return weakref.ref(asyncio.get_running_loop())

    loop_ref = asyncio.new_event_loop().run_until_complete(use_client())
    gc.collect()
    assert loop_ref() is None
