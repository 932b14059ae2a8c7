"""The private names of redis-py that `integrations/redis/clients.py` uses."""

from __future__ import annotations

import inspect
from importlib.metadata import version

import pytest
from redis.asyncio.client import Pipeline
from redis.asyncio.connection import AbstractConnection, Connection

from holon_actors.integrations.redis import clients, urls

PLAIN_URL = "redis://127.0.0.1:1"
SENTINEL_URL = "redis+sentinel://127.0.0.1:1/primary"


def client_for(url):
    """Return a client that has not connected."""
    return clients.make_client(urls.parse(url))


def test_a_pipeline_still_calls_the_replaced_method() -> None:
    assert "self._execute_pipeline" in inspect.getsource(Pipeline.execute)


def test_the_replaced_method_still_has_the_same_parameters() -> None:
    assert type(client_for(PLAIN_URL).appending_pipeline()) is clients.AppendingPipeline


def test_without_that_method_the_ordinary_pipeline_is_used(monkeypatch) -> None:
    monkeypatch.delattr(Pipeline, "_execute_pipeline")
    monkeypatch.setattr(
        clients, "_can_replace_execution", clients._can_replace_execution.__wrapped__
    )
    assert type(client_for(PLAIN_URL).appending_pipeline()) is Pipeline


def test_only_sentinel_needs_the_private_method_that_connects(monkeypatch) -> None:
    client_for(SENTINEL_URL)
    monkeypatch.delattr(Connection, "_connect")
    monkeypatch.delattr(AbstractConnection, "_connect")
    client_for(PLAIN_URL)
    with pytest.raises(ImportError, match=f"Sentinel needs .* which redis {version('redis')} does"):
        client_for(SENTINEL_URL)
