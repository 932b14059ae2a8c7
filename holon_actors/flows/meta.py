"""`FlowMeta`: the metadata of a flow, as plain, immutable values.

Each value is checked when the flow is defined, by the table `_FACTS`, so that a wrong option fails
where it is written. Metadata is pickled with its flow, by position. So a new field needs a
`__setstate__` that also takes the pickles of the last release.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration, is_rate, seconds_of
from holon_actors.flows.route import Route
from holon_actors.util.wire_names import wire_named

Isolation = Literal["inline", "loop", "thread", "process", "auto"]
ISOLATIONS: tuple[str, ...] = get_args(Isolation)


@wire_named("holon_actors.flows.meta.FlowMeta")
@dataclass(frozen=True, kw_only=True, slots=True)
class FlowMeta:
    """Metadata of one flow, given to `flow(...)` or taken from its function.

    Raises:
        ConfigError: a value has the wrong type; the message names the argument.
    """

    name: str
    description: str = ""
    tags: tuple[str, ...] = ()
    version: str | None = None
    # Equal inputs give equal outputs, without side effects: safe to cache and to run again.
    pure: bool = False
    # Where an engine runs the flow. "auto" means "loop" if it is async, else "thread".
    isolation: Isolation = "auto"
    # Running the flow twice does no harm.
    idempotent: bool = False
    # Never run the flow again by itself, for instance after the loss of its worker or node.
    # `flow(idempotent=False)` declares that too.
    at_most_once: bool = False
    # How many calls of the flow may run at once on one engine. None for no limit.
    max_concurrency: int | None = None
    # The flow's HTTP route. None or True for `POST /name`, and False to keep the flow off HTTP.
    http: Route | str | bool | None = None
    # The labels that a worker of a cluster must have to run the flow. An engine ignores them.
    requires: tuple[str, ...] = ()
    # With a store, the flow is a job, and the flows that it calls are recorded as its steps.
    durable: bool = False
    # How many calls may run at once on all engines of a store, or on one engine without a store.
    global_concurrency: int | None = None
    # How often the flow may start as a step of a job, on all engines of a store together.
    global_rate: str | None = None
    # How many of its jobs with the same key may run at once.
    key_concurrency: int | None = None
    # How often one of its jobs with the same key may start.
    key_rate: str | None = None
    # How long a call in a worker process may go on after its caller has left. Kept as seconds.
    cancel_grace: Duration | None = None

    def __post_init__(self) -> None:
        for fact, (fits, expected) in _FACTS.items():
            value = getattr(self, fact)
            if not fits(value):
                raise ConfigError(f"flow({fact}={value!r}): expected {expected}")
        object.__setattr__(self, "tags", tuple(self.tags))
        object.__setattr__(self, "requires", tuple(sorted(set(_listed(self.requires)))))
        if self.cancel_grace is not None:
            grace_s = seconds_of("flow(cancel_grace)", self.cancel_grace, zero=True)
            object.__setattr__(self, "cancel_grace", float(grace_s))
        if isinstance(self.http, str):
            Route(self.http)  # This raises for an invalid route.


def _listed(labels: Any) -> Any:
    return (labels,) if isinstance(labels, str) else labels


def _are_labels(value: object) -> bool:
    labels = _listed(value)
    if not isinstance(labels, list | tuple | set | frozenset):
        return False
    return all(
        isinstance(label, str) and label.split() == [label] and "," not in label for label in labels
    )


def _are_strings(values: object) -> bool:
    if isinstance(values, str) or not isinstance(values, Sequence):
        return False
    return all(isinstance(value, str) for value in values)


def _is_limit(value: object) -> bool:
    if value is None:
        return True
    return type(value) is int and value >= 1


def _is_rate(value: object) -> bool:
    return value is None or is_rate(value)


def _is_route(value: object) -> bool:
    return value is None or isinstance(value, bool | str | Route)


def _is_bool(value: object) -> bool:
    return isinstance(value, bool)


# For each field, the check of its value and the text of the error.
_FACTS: dict[str, tuple[Callable[[Any], bool], str]] = {
    "name": (lambda value: isinstance(value, str) and bool(value), "a non-empty string"),
    "description": (lambda value: isinstance(value, str), "a string"),
    "tags": (_are_strings, "a list of strings"),
    "version": (lambda value: value is None or isinstance(value, str), "a string"),
    "pure": (_is_bool, "True or False"),
    "isolation": (lambda value: value in ISOLATIONS, f"one of {', '.join(ISOLATIONS)}"),
    "idempotent": (_is_bool, "True or False"),
    "at_most_once": (_is_bool, "True or False"),
    "max_concurrency": (_is_limit, "an integer of at least 1"),
    "http": (_is_route, 'a route such as "GET /documents/{id}", a Route, True or False'),
    "requires": (_are_labels, 'a label such as "gpu", without spaces or commas, or a list of them'),
    "durable": (_is_bool, "True or False"),
    "global_concurrency": (_is_limit, "an integer of at least 1"),
    "global_rate": (_is_rate, 'a string such as "10/s" or "3/10s"'),
    "key_concurrency": (_is_limit, "an integer of at least 1"),
    "key_rate": (_is_rate, 'a string such as "10/s" or "3/10s"'),
}
