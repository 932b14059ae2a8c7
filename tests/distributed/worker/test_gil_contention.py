"""When tasks in threads count as sharing one core."""

from __future__ import annotations

import pytest

from holon_actors.distributed.worker.gil_contention import GilContention, Sample


def sample(*cores: float, gil: bool = True, loop: float = 0.0, first: int = 0) -> Sample:
    """Return a tenth of a second in which each thread has used so much of a core."""
    used = {(first + at, f"flow-{at}"): share / 10 for at, share in enumerate(cores)}
    return Sample(0.1, gil, (sum(cores) + loop) / 10, used)


def verdicts(samples: list[Sample]) -> list[list[str]]:
    contention = GilContention()
    return [flows for each in samples if (flows := contention.add(each))]


@pytest.mark.parametrize("cores", [(0.5, 0.5), (0.12, 0.1), (0.6, 0.4, 0.01)])
def test_tasks_that_take_turns_are_named_and_those_that_wait_beside_them_are_not(
    cores: tuple[float, ...],
) -> None:
    assert verdicts([sample(*cores)] * 25) == [["flow-0", "flow-1"]]


def test_tasks_that_hold_the_gil_for_seconds_are_named() -> None:
    samples = [
        Sample(4.0, True, 4.0, {(at % 2, "f"): 4.0, (1 - at % 2, "f"): 0.0}) for at in range(5)
    ]
    assert verdicts(samples) == [["f"]]


@pytest.mark.parametrize(
    "samples",
    [
        pytest.param([sample(1.0, 1.0, gil=False)], id="release the GIL"),
        pytest.param([sample(0.4, 0.4, gil=False)], id="release it on a busy machine"),
        pytest.param([sample(1.0, 1.0)], id="only one of them holds it"),
        pytest.param([sample(0.01, 0.01)], id="sleep, and the machine wakes threads late"),
        pytest.param([sample(1.0)], id="run alone"),
        pytest.param([sample(0.98, 0.01, 0.01)], id="run alone beside sleeping ones"),
        pytest.param([sample(1.0, 0.0), sample(1.0, 0.0, first=1)], id="alternate threads"),
        pytest.param([sample(0.1, 0.1, loop=0.8)], id="the event loop holds it"),
        pytest.param([sample(0.5, 0.5)] * 5 + [sample(gil=False)] * 40, id="come in short bursts"),
    ],
)
def test_other_tasks_are_not(samples: list[Sample]) -> None:
    assert verdicts(samples * 100) == []
