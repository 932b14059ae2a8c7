"""The benchmarks of job queues run real clients and workers."""

import pytest

from benchmarks.presence import absent
from benchmarks.process import measure
from benchmarks.queue_works import QUEUE_WORKS

pytestmark = pytest.mark.full

WORKS = {work.name: work for work in QUEUE_WORKS}
ON_SQLITE = (
    "queue-start-sqlite",
    "queue-result-sqlite",
    "queue-drain-2-sqlite",
    "queue-drain-1-sqlite-order",
)
ON_POSTGRES = (
    "queue-transaction",
    "queue-keys",
    "queue-new-process",
    "queue-notify",
    "celery-chord",
    "celery-drain",
)


@pytest.mark.system
@pytest.mark.parametrize("name", ON_SQLITE)
def test_each_installed_queue_is_measured_on_sqlite(name: str) -> None:
    entrants = [each for each in WORKS[name].entrants if not absent(each.worker, each.options)]
    assert min(measure(name, each, 2) for each in entrants) > 0


@pytest.mark.services("postgres")
@pytest.mark.usefixtures("postgres")  # skips where the programs are missing
@pytest.mark.parametrize("name", ON_POSTGRES)
def test_holon_is_measured_on_postgres(name: str) -> None:
    assert measure(name, WORKS[name].entrants[0], 2) > 0
