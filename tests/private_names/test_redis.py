"""The private method of redis-py that `integrations/redis/clients.py` replaces."""

from __future__ import annotations

import inspect

from redis.asyncio.client import Pipeline

from holon_actors.integrations.redis.clients import AppendingPipeline


def test_a_pipeline_still_calls_the_replaced_method() -> None:
    assert "self._execute_pipeline" in inspect.getsource(Pipeline.execute)


def test_the_replaced_method_still_has_the_same_parameters() -> None:
    theirs = inspect.signature(Pipeline._execute_pipeline)
    ours = inspect.signature(AppendingPipeline._execute_pipeline)
    assert [*theirs.parameters] == [*ours.parameters]
