"""The part of the table that is about flows on Kafka."""

from benchmarks.units import THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

AIOKAFKA = "bare aiokafka loop"
TUNED = "holon, inline, concurrency=100"
WORKER = "kafka_flow"

STREAM_WORKS = (
    Work(
        name="kafka-flow",
        title="Kafka: topic to topic, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=WORKER, size=20_000),
            Entrant(system=TUNED, worker=WORKER, size=20_000, options=("tuned",), tuned=True),
            Entrant(system=AIOKAFKA, worker=WORKER, size=20_000, options=("bare",)),
        ),
        targets=(Relative(factor=0.5, peers=(AIOKAFKA,)),),
    ),
)
