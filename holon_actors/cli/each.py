"""`--each` and `--keep-going`: runs a flow on each item of its input, and reports failed items.

Items run concurrently, and their results are collected in order. Without `--keep-going`, a failed
item cancels the items after it, while those before it finish. So the error that is reported is
always that of the first failing item.

With `--keep-going`, each item has an *outcome*: `{"value": result}`, or a description of its
failure.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

from holon_actors.cli.deadline import time_limit
from holon_actors.cli.errors import FlowFailed, ItemsFailed
from holon_actors.cli.execution import FinishedRun, RunOptions, run_flow
from holon_actors.cli.output.progress import ProgressBar
from holon_actors.flows import Flow, FlowInputError, coerce_input
from holon_actors.flows.combinators.keep_going import excerpt, failure
from holon_actors.runtime import Engine, WrongIsolation

# The engine has at most this many items at a time, running or queued.
IN_FLIGHT = 1_000


def check_items(flow: Flow[Any, Any], items: Sequence[Any]) -> None:
    """Raise `FlowFailed` for the first invalid item, before any item runs."""
    for index, item in enumerate(items):
        try:
            coerce_input(flow, item)
        except FlowInputError as error:
            raise FlowFailed(flow.meta.name, error, _place(flow, index, item)) from error


async def run_each(
    engine: Engine,
    flow: Flow[Any, Any],
    items: Sequence[Any],
    plan: RunOptions,
    bar: ProgressBar,
    *,
    keep_going: bool,
) -> FinishedRun:
    """Run a flow on each item. The result is a list in the order of the items; with `keep_going`,
    one for `split_outcomes`.

    Raises `FlowTimedOut` if all items together take too long, and `FlowFailed` for the first item
    that fails.
    """
    loop = asyncio.get_running_loop()
    started = loop.time()
    item_plan = replace(plan, timeout_s=None)

    async def run(index: int, item: Any) -> Any:
        try:
            result = (await run_flow(engine, flow, item, item_plan)).result
        except FlowFailed as failed:
            error = failed.error
            # `WrongIsolation` would fail every item, so it ends the run even with `keep_going`.
            if keep_going and not isinstance(error, WrongIsolation):
                return failure(flow, item, error)
            cancel_from(index + 1)
            where = ", ".join(filter(None, (_place(flow, index, item), failed.where)))
            raise FlowFailed(flow.meta.name, error, where) from error
        finally:
            bar.advance()
        return {"value": result} if keep_going else result

    def cancel_from(index: int) -> None:
        """Start no more items, and cancel the tasks of the items from `index` on."""
        unstarted.close()
        later_tasks = list(islice(in_flight, index - len(results), None))
        # Cancel the queued tasks first, or they would start as the running ones end.
        for task in reversed(later_tasks):
            task.cancel()

    results: list[Any] = []
    # Taking a task from this generator starts it. `in_flight` has the started tasks whose results
    # are not in `results` yet, in the order of the items.
    unstarted = (loop.create_task(run(index, item)) for index, item in enumerate(items))
    in_flight = deque(islice(unstarted, IN_FLIGHT))
    try:
        async with time_limit(f"flow {flow.meta.name!r}", plan.timeout_s):
            while in_flight:
                results.append(await in_flight[0])
                in_flight.popleft()
                in_flight.extend(islice(unstarted, 1))
    finally:
        cancel_from(len(results))
        await asyncio.gather(*in_flight, return_exceptions=True)
    return FinishedRun(result=results, duration_s=loop.time() - started, attempts=1)


def split_outcomes(
    flow: str, outcomes: Sequence[dict[str, Any]]
) -> tuple[list[Any], ItemsFailed | None]:
    """Return the results of the items that succeeded, and the error to raise once they are written
    if others failed.
    """
    results = [outcome["value"] for outcome in outcomes if "value" in outcome]
    failed = [
        {"index": index, **outcome}
        for index, outcome in enumerate(outcomes)
        if "value" not in outcome
    ]
    error = ItemsFailed(flow, failed, len(outcomes)) if failed else None
    return results, error


def _place(flow: Flow[Any, Any], index: int, item: Any) -> str:
    return f"item {index} ({excerpt(flow, item)})"
