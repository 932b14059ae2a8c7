"""Counting on Pykka, with plain messages, which are quicker than its proxies."""

from typing import Any

import pykka

from benchmarks.workers.savina.workloads import (
    NUMBERS,
    serve_workloads,
)


class Counter(pykka.ThreadingActor):
    total = 0

    def on_receive(self, message: Any) -> int | None:
        kind, number = message
        if kind == "report":
            return self.total
        self.total += number
        return None


def run_counting() -> int:
    counter = Counter.start()
    for number in range(NUMBERS):
        counter.tell(("add", number))
    total = counter.ask(("report", None))
    counter.stop()
    return total


if __name__ == "__main__":
    serve_workloads(lambda _: run_counting())
