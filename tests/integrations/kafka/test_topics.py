"""The topics of a runner, with a real broker."""

from __future__ import annotations

import pytest

from holon_actors import ConfigError
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.kafka.conftest import Topics

pytestmark = [pytest.mark.timeout(300), pytest.mark.full]  # the first test waits for the broker


async def test_a_retry_topic_that_the_broker_refuses_is_named(topics: Topics) -> None:
    place = {"bootstrap": topics.bootstrap, "topic": await topics.new(), "group": "no topic:name"}
    with pytest.raises(ConfigError, match=r"no topic:name\.retry.*InvalidTopic"):
        async with KafkaRunner(flow=str, dlq=await topics.new(), **place):
            pass


@pytest.mark.parametrize("dlq", ["in", "in.g.retry"])
def test_a_topic_that_takes_its_own_letters_is_refused(dlq: str) -> None:
    with pytest.raises(ConfigError, match="is read by this consumer"):
        KafkaRunner(bootstrap="127.0.0.1:1", topic="in", group="g", flow=str, dlq=dlq)


def test_a_topic_that_takes_its_own_results_is_warned_of(caplog: pytest.LogCaptureFixture) -> None:
    KafkaRunner(bootstrap="127.0.0.1:1", topic="in", group="g", flow=str, output="in")
    assert "output='in' is the source itself" in caplog.text
