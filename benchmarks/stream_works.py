"""The part of the table that is about flows on Kafka and Redis."""

from benchmarks.units import THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

AIOKAFKA = "bare aiokafka loop"
TUNED = "holon, inline, concurrency=100"
WORKER = "kafka_flow"
FASTSTREAM = "FastStream"
LAST_RELEASE = "holon, last release"
AS_FAST = Relative(factor=1.0, peers=(LAST_RELEASE,))


def _others(worker: str) -> tuple[Entrant, ...]:
    return (
        Entrant(system=FASTSTREAM, worker=worker, size=20_000, options=("faststream",)),
        Entrant(system=LAST_RELEASE, worker=worker, size=20_000, options=("last-release",)),
    )


STREAM_WORKS = (
    Work(
        name="kafka-flow",
        title="Kafka: topic to topic, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=WORKER, size=20_000),
            Entrant(system=TUNED, worker=WORKER, size=20_000, options=("tuned",), tuned=True),
            Entrant(system=AIOKAFKA, worker=WORKER, size=20_000, options=("bare",)),
            *_others(WORKER),
        ),
        targets=(Relative(factor=0.35, peers=(AIOKAFKA,)), AS_FAST),
    ),
    Work(
        name="redis-flow",
        title="Redis: stream to stream, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=(Entrant(system=OURS, worker="redis_flow", size=20_000), *_others("redis_flow")),
        targets=(AS_FAST,),
    ),
)
