"""The part of the table that is about flows on Kafka."""

from benchmarks.units import THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

AIOKAFKA = "bare loop of aiokafka"
WORKER = "kafka_flow"

STREAM_WORKS = (
    Work(
        name="kafka-flow",
        title="records of Kafka, through a flow to another topic",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=WORKER, size=100_000, options=()),
            Entrant(system=AIOKAFKA, worker=WORKER, size=100_000, options=("bare",)),
        ),
        targets=(Relative(factor=0.5, peers=(AIOKAFKA,)),),
    ),
)
