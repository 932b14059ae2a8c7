"""Run flows on the records of Kafka topics.

Where to make a change:

- How far a Kafka runner reads ahead: `budget.py` decides, and `poller.py` pauses.
"""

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
