"""Run flows on the records of Kafka topics."""

from holon_actors.integrations.consuming.consumer import ConsumerStuck
from holon_actors.integrations.consuming.letters import DeadLetter, LetterNotFound, NotTheOldest
from holon_actors.integrations.kafka.dead_letters import KafkaDeadLetters
from holon_actors.integrations.kafka.runner import KafkaRunner

__all__ = [
    "ConsumerStuck",
    "DeadLetter",
    "KafkaDeadLetters",
    "KafkaRunner",
    "LetterNotFound",
    "NotTheOldest",
]
