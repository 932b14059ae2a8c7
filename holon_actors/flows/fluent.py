"""The combinators as methods of a flow: `add.retry(3)` is `flows.retry(add, 3)`.

Each method calls the combinator of the same name, which has the full documentation and the checks.
Combinators build flows, so they are imported on first use. Methods that return another type than
the flow's own are typed in `flow`, where the types are known.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from types import ModuleType
from typing import TYPE_CHECKING, Any, Self

from holon_actors.flows.inputs import NO_INPUT

if TYPE_CHECKING:
    from holon_actors.flows.durations import Duration


def _combinators() -> ModuleType:
    from holon_actors.flows import combinators  # noqa: PLC0415

    return combinators


def pipe(*flows: Any) -> Any:
    """Call `flows.pipe`."""
    return _combinators().pipe(*flows)


class Fluent:
    """Methods named like the combinators that take a flow as their first argument."""

    __slots__ = ()

    def pipe(self, *flows: Any) -> Any:
        """Run this flow, then `flows`, each on the previous result. See `flows.pipe`."""
        return _combinators().pipe(self, *flows)

    def __or__(self, other: Any) -> Any:
        return _combinators().pipe(self, other) if callable(other) else NotImplemented

    def compose(self, *flows: Any) -> Any:
        """An alias of `pipe`: the flows run from left to right."""
        return _combinators().pipe(self, *flows)

    def map(self, concurrency: int | None = None) -> Any:
        """Run this flow on every item of an iterable. See `flows.map`."""
        return _combinators().map(self, concurrency)

    def reduce(self, initial: Any = NO_INPUT, *, factory: Callable[[], Any] | None = None) -> Any:
        """Combine the items of an iterable with this flow, which takes the accumulator and an item.
        See `flows.reduce`.
        """
        return _combinators().reduce(self, initial, factory=factory)

    def filter(self, predicate: Callable[[Any], Any]) -> Any:
        """Run this flow, then keep the items of its result for which `predicate` is true. See
        `flows.filter`.
        """
        return _combinators().pipe(self, _combinators().filter(predicate))

    def validate(self, predicate: Callable[[Any], Any], message: str) -> Any:
        """Run this flow, then fail with `message` if `predicate` is false for its result. See
        `flows.validate`.
        """
        return _combinators().pipe(self, _combinators().validate(predicate, message))

    def tap(self, f: Callable[[Any], Any] | None = None) -> Any:
        """Run this flow, then `f` on its result for a side effect. Without `f`, run this flow
        itself for its side effect and return the input. See `flows.tap`.
        """
        ops = _combinators()
        return ops.tap(self) if f is None else ops.pipe(self, ops.tap(f))

    def result(self) -> Any:
        """Return `Ok(value)` or `Err(error)` instead of raising. See `flows.result`."""
        return _combinators().result(self)

    def maybe(self) -> Any:
        """Return None for the input None, without running this flow. See `flows.maybe`."""
        return _combinators().maybe(self)

    def merge(self) -> Any:
        """Pass the results of several branches to this flow's parameters. See `flows.merge`."""
        return _combinators().merge(self)

    def split(self, flows: Iterable[Callable[..., Any]]) -> Any:
        """Split the input with this flow and run each of `flows` on its part. See `flows.split`."""
        return _combinators().split(self, flows)

    def debounce(self, seconds: Duration) -> Any:
        """Run this flow once for a burst of calls, after `seconds` without a call. See
        `flows.debounce`.
        """
        return _combinators().debounce(self, seconds)

    def throttle(self, seconds: Duration) -> Any:
        """Start this flow at most once every `seconds`. See `flows.throttle`."""
        return _combinators().throttle(self, seconds)

    def batch(self, size: int, delay: Duration) -> Any:
        """Run this flow on a list with the inputs of several calls. See `flows.batch`."""
        return _combinators().batch(self, size, delay)

    def fallback(self, other: Callable[..., Any]) -> Any:
        """Run `other` on the same input if this flow fails. See `flows.fallback`."""
        return _combinators().fallback(self, other)

    def retry(self, max_retries: int = 3, **options: Any) -> Self:
        """Retry this flow if it fails. See `flows.retry` for the options."""
        retried: Self = _combinators().retry(self, max_retries, **options)
        return retried

    def memoize(self, **options: Any) -> Self:
        """Cache the results of this flow. See `flows.memoize` for the options."""
        memoized: Self = _combinators().memoize(self, **options)
        return memoized

    def rate_limit(self, rate: str, **options: Any) -> Any:
        """Limit how often this flow starts. See `flows.rate_limit`."""
        return _combinators().rate_limit(self, rate, **options)

    def timeout(self, seconds: Duration) -> Self:
        """Fail if this flow takes longer than `seconds`. See `flows.timeout`."""
        limited: Self = _combinators().timeout(self, seconds)
        return limited

    def repeat(self, times: int) -> Self:
        """Run this flow a number of times, each time on the previous result. See `flows.repeat`."""
        repeated: Self = _combinators().repeat(self, times)
        return repeated

    def loop(self, while_: Callable[[Any], Any]) -> Self:
        """Run this flow while `while_` is true for the last result. See `flows.loop`."""
        looped: Self = _combinators().loop(self, while_)
        return looped
