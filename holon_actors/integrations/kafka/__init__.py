"""Run flows on the records of Kafka topics."""

from holon_actors.integrations.kafka.dead_letters import KafkaDeadLetters
from holon_actors.integrations.kafka.runner import KafkaRunner

__all__ = ["KafkaDeadLetters", "KafkaRunner"]
