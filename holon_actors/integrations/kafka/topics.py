"""The topics that a runner reads and writes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.kafka.letters import retry_topic

__all__ = ["Topics"]


@dataclass(frozen=True, slots=True)
class Topics:
    """The topics of a runner."""

    source: str
    group: str
    output: str | None
    letters: str | None

    @property
    def retry(self) -> str:
        """The topic with letters that are given back to the group."""
        return retry_topic(self.source, self.group)

    async def prepare(self, admin: Any, bootstrap: str) -> None:
        """Make the retry topic. Raises `ConfigError` if that is refused, or one of the others is
        missing.
        """
        there = set(await admin.list_topics())
        for name in (self.source, self.output, self.letters):
            if name is not None and name not in there:
                raise ConfigError(f"Kafka at {bootstrap}: no topic {name!r}")
        if self.retry not in there:
            await self._make_retry(admin, bootstrap)

    async def _make_retry(self, admin: Any, bootstrap: str) -> None:
        from aiokafka import errors  # noqa: PLC0415  # an extra, which is there
        from aiokafka.admin import NewTopic  # noqa: PLC0415  # as above

        (described,) = await admin.describe_topics([self.source])
        copies = len(described["partitions"][0]["replicas"])
        # Its records tell which letters were given back, as long as those are there.
        kept = {"retention.ms": "-1"}
        answer = await admin.create_topics([NewTopic(self.retry, 1, copies, topic_configs=kept)])
        ((_, code, *why),) = answer.topic_errors
        kind = errors.for_code(code)
        if kind in (errors.NoError, errors.TopicAlreadyExistsError):  # another member was quicker
            return
        text = f"Kafka at {bootstrap} did not create the topic {self.retry!r}: {kind(*why)}"
        if kind.retriable or kind is errors.InvalidReplicationFactorError:  # brokers are away
            raise ConnectionError(text)
        raise ConfigError(text)
