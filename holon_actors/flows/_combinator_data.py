"""The arguments of each combinator as data, and the call that makes the combinator from them.

`COMBINATORS` is all that a peer can have called. Each entry uses the public function, with its
checks.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.flows import combinators as c
from holon_actors.flows._loaded_sources import short_module_name
from holon_actors.flows.combinators.failure import RetryBody, handled
from holon_actors.flows.keep_going import keep_going
from holon_actors.typed_values.setting_checks import require

__all__ = ["COMBINATORS", "Combinator"]


def _details(body: Any) -> dict[str, Any]:
    details: dict[str, Any] = body.details()
    return details


class Combinator(NamedTuple):
    """`make(*parts, **arguments(body))` is a flow that behaves as the one with that body."""

    make: Callable[..., Any]
    arguments: Callable[[Any], dict[str, Any]] = _details


def _retry_arguments(body: RetryBody) -> dict[str, Any]:
    policy = body.policy
    retry_on: Any = body.retry_on  # a function stays as it is, and so is not sent
    if isinstance(retry_on, type | tuple):
        classes = retry_on if isinstance(retry_on, tuple) else (retry_on,)
        retry_on = [_class_name(cls) for cls in classes]
    return {
        "max_retries": policy.max_retries,
        "delay": policy.delay_s,
        "backoff": policy.backoff,
        "jitter": policy.jitter,
        "max_delay": policy.delay_max_s,
        "retry_on": retry_on,
    }


def _retry(flow: Any, /, *, retry_on: list[str], **options: Any) -> Any:
    require("retry(retry_on)", retry_on, isinstance(retry_on, list), "a list of names")
    known = _error_classes()
    for name in retry_on:
        if name not in known:
            raise ConfigError(
                f"retry(retry_on={name!s:.200}): the worker has no such exception class;"
                " define or import it in the module of the flows"
            )
    classes = tuple(cls for name in retry_on for cls in known[name])
    return c.retry(flow, retry_on=classes[0] if len(classes) == 1 else classes, **options)


def _class_name(cls: type) -> str:
    return f"{short_module_name(cls.__module__)}.{cls.__qualname__}"


def _error_classes() -> dict[str, list[type[Exception]]]:
    """Return the exception classes that exist already, by name: a peer must not cause an import."""
    found: dict[str, list[type[Exception]]] = {}
    pending, seen = [Exception], set()
    while pending:
        cls = pending.pop()
        if id(cls) not in seen:
            seen.add(id(cls))
            found.setdefault(_class_name(cls), []).append(cls)
            pending.extend(type.__subclasses__(cls))
    return found


def _parallel(*branches: Any, names: Any) -> Any:
    if names is None:
        return c.parallel(branches)
    fits = isinstance(names, list) and len(set(names)) == len(names) == len(branches)
    require("parallel(names)", names, fits, "one name for each branch")
    return c.parallel(**dict(zip(names, branches, strict=True)))


def _memoize(flow: Any, /, *, ttl: float | None, max_size: int | None) -> Any:
    return c.memoize(flow, ttl=ttl, max_size=max_size)


def _sleep(*, seconds: float | None, until: float | None) -> Any:
    require("sleep(until)", until, (seconds is None) != (until is None), "either it or seconds")
    return c.sleep(seconds or 0 if until is None else datetime.fromtimestamp(until, UTC))


COMBINATORS: dict[str, Combinator] = {
    "batch": Combinator(c.batch),
    "child": Combinator(c.child),
    "constant": Combinator(c.constant, lambda body: {"value": body.value}),
    "debounce": Combinator(c.debounce),
    "fallback": Combinator(c.fallback),
    "filter": Combinator(c.filter),
    "identity": Combinator(lambda: c.identity),
    "keep_going": Combinator(keep_going),
    "loop": Combinator(lambda while_, flow, /: c.loop(flow, while_)),
    "map": Combinator(c.map),
    "maybe": Combinator(c.maybe),
    "memoize": Combinator(_memoize),
    "merge": Combinator(c.merge),
    "on_error": Combinator(lambda flow, handler, /: handled(flow, handler)),
    "parallel": Combinator(
        _parallel, lambda body: {"names": None if body.names is None else list(body.names)}
    ),
    "pipe": Combinator(c.pipe),
    "race": Combinator(lambda *branches: c.race(branches)),
    "rate_limit": Combinator(lambda flow, /, *, rate: c.rate_limit(flow, rate)),
    "reduce": Combinator(c.reduce, lambda body: {"initial": body.initial}),
    "repeat": Combinator(c.repeat),
    "result": Combinator(c.result),
    "retry": Combinator(_retry, _retry_arguments),
    "shield": Combinator(c.shield),
    "sleep": Combinator(_sleep, lambda body: {"seconds": body.seconds, "until": body.until}),
    "split": Combinator(lambda splitter, /, *branches: c.split(splitter, branches)),
    "tap": Combinator(c.tap),
    "throttle": Combinator(c.throttle),
    "timeout": Combinator(c.timeout),
    "validate": Combinator(c.validate),
    "when": Combinator(c.when),
}
