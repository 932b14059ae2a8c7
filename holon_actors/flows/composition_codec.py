"""Compositions as data, so that a client can send `f.retry(3)` to a worker that serves `f`.

A tree is `{"format": 1, "nodes": [...]}`. The last node is the whole. A node is one of

    {"kind": "flow", "name": ..., "version": ...}             a leaf: a flow that the worker serves
    {"kind": "retry", "parts": [0], "arguments": {...}}       a combinator

and may have "settings". Parts are the numbers of earlier nodes, so a flow that is used twice is
one flow on the worker too, with one cache or rate limit.

No code is in a tree, and nothing in it causes an import or an attribute lookup.

A *peer* is the process that has sent a tree. A flow *goes by its kind* if it has no name of its
own, and is called "pipe" or "retry" after its combinator.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.flows import combinators as c
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.combinators import identity
from holon_actors.flows.combinators.failure import ResultBody, RetryBody, handled
from holon_actors.flows.combinators.keep_going import keep_going
from holon_actors.flows.fingerprints.loaded_sources import namespace_of, short_module_name
from holon_actors.flows.flow import AnyFlow, Flow, goes_by_kind
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.stages import attempt_of
from holon_actors.typed_values.setting_checks import require

FORMAT = 1
DEPTH_MAX = 64
STAGES_MAX = 10_000  # a flow counts as often as it is used

_TEXT_MAX = 100
_SETTINGS = frozenset({"isolation", "max_concurrency", "cancel_grace", "requires", "at_most_once"})

Node = dict[str, Any]
Find = Callable[[str, str | None], AnyFlow]


# --- combinators as data ---
#
# `COMBINATORS` has, for each kind, how its arguments become data and how it is built again. A
# peer's tree can cause only the calls in this table. Each entry uses the public combinator, so the
# checks of that combinator apply.


def _details(body: Any) -> dict[str, Any]:
    details: dict[str, Any] = body.details()
    return details


class Combinator(NamedTuple):
    """`make(*parts, **arguments(body))` is a flow that behaves as the one with that body."""

    make: Callable[..., Any]
    arguments: Callable[[Any], dict[str, Any]] = _details


def _retry_arguments(body: RetryBody) -> dict[str, Any]:
    policy = body.policy
    # A function stays as it is, so that `_code_in` finds it and refuses to send the flow.
    retry_on: Any = body.retry_on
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
    classes_by_name = _error_classes()
    for name in retry_on:
        if name not in classes_by_name:
            raise ConfigError(
                f"retry(retry_on={name!s:.200}): the worker has no such exception class;"
                " define or import it in the module of the flows"
            )
    classes = tuple(cls for name in retry_on for cls in classes_by_name[name])
    one_or_all = classes[0] if len(classes) == 1 else classes
    return c.retry(flow, retry_on=one_or_all, **options)


def _class_name(cls: type) -> str:
    return f"{short_module_name(cls.__module__)}.{cls.__qualname__}"


def _error_classes() -> dict[str, list[type[Exception]]]:
    """Return the exception classes that exist already, by name: a peer must not cause an import."""
    by_name: dict[str, list[type[Exception]]] = {}
    pending = [Exception]
    visited = set()
    while pending:
        cls = pending.pop()
        if id(cls) not in visited:
            visited.add(id(cls))
            by_name.setdefault(_class_name(cls), []).append(cls)
            pending.extend(type.__subclasses__(cls))
    return by_name


def _parallel(*branches: Any, names: Any) -> Any:
    if names is None:
        return c.parallel(branches)
    fits = isinstance(names, list) and len(set(names)) == len(names) == len(branches)
    require("parallel(names)", names, fits, "one name for each branch")
    return c.parallel(**dict(zip(names, branches, strict=True)))


def _parallel_arguments(body: Any) -> dict[str, Any]:
    names = None if body.names is None else list(body.names)
    return {"names": names}


def _memoize(flow: Any, /, *, ttl: float | None, max_size: int | None) -> Any:
    return c.memoize(flow, ttl=ttl, max_size=max_size)


def _reduce(flow: Any, /, *, initial: Any) -> Any:
    return c.reduce(flow, initial)


def _sleep(*, seconds: float | None, until: float | None) -> Any:
    require("sleep(until)", until, (seconds is None) != (until is None), "either it or seconds")
    if until is None:
        return c.sleep(seconds or 0)
    return c.sleep(datetime.fromtimestamp(until, UTC))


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
    "parallel": Combinator(_parallel, _parallel_arguments),
    "pipe": Combinator(c.pipe),
    "race": Combinator(lambda *branches: c.race(branches)),
    "rate_limit": Combinator(lambda flow, /, *, rate: c.rate_limit(flow, rate)),
    "reduce": Combinator(_reduce, lambda body: {"initial": body.initial}),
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


# --- writing and building a tree ---


@dataclass(frozen=True, eq=False, slots=True)
class Composition:
    """A flow without a name, in the form in which it is sent."""

    tree: dict[str, Any]
    # The flows that a worker must serve. It finds them by `meta.name` and `meta.version`.
    leaves: tuple[AnyFlow, ...]
    text: str  # A description for people, such as "result(retry(f))".
    at_most_once: bool  # True if any stage must not run twice.


def composition_of(flow: AnyFlow) -> Composition | None:
    """Return a composition as data, or None for a flow that is called by its name.

    Raises:
        ConfigError: the composition contains code without a name, or is too large.
    """
    if isinstance(flow.body, FunctionBody) or not goes_by_kind(flow):
        return None
    writer = _Writer(flow)
    writer.add(flow, flow.label, 1)
    _check_size(writer.nodes)
    text = writer.texts[-1]
    if "(" not in text:
        text = f"pipe({text})"
    return Composition(
        tree={"format": FORMAT, "nodes": writer.nodes},
        leaves=tuple(writer.leaves.values()),
        text=text,
        at_most_once=_is_at_most_once(flow),
    )


def build(tree: Any, find: Find) -> AnyFlow:
    """Return the flow that a peer's tree describes. `find` returns a served flow by name and
    version, and its errors pass through.

    Each call makes new caches, batches and limits, so keep the flow for equal trees.

    Raises:
        ConfigError: the tree is invalid, too large, or of a newer release.
    """
    nodes = _checked_nodes(tree)
    served = {
        index: find(node["name"], node.get("version"))
        for index, node in enumerate(nodes)
        if node["kind"] == "flow"
    }
    wrappers = [f for f in dict.fromkeys(served.values()) if f.body.parts and not f._is_function]
    built: list[AnyFlow] = []
    for index, node in enumerate(nodes):
        flow = served.get(index)
        if flow is None:
            # A worker may serve `f.retry(3)` under the name of `f`. If a node describes that very
            # wrapper, the served flow takes its place, so that `f` is not retried twice.
            matching = (wrapper for wrapper in wrappers if _describes(nodes, index, wrapper))
            flow = next(matching, None)
        built.append(_with_settings(flow or _combined(node, built), node.get("settings", {})))
    root = built[-1]
    if isinstance(root.body, ResultBody) and not _has_name(root):
        # An invalid input becomes an `Err` too, so that one bad item of a map fails alone.
        body = replace(root.body, takes_invalid_input=True)
        root = type(root)(body, root.given_meta, root.settings)
    if _is_at_most_once(root) and not root.meta.at_most_once:
        return root.with_meta(at_most_once=True)
    return root


def _is_at_most_once(flow: AnyFlow) -> bool:
    return any(stage.given_meta and stage.given_meta.at_most_once for stage in stages_of(flow))


class _Writer:
    """Collects the nodes of one composition."""

    def __init__(self, root: AnyFlow) -> None:
        self.nodes: list[Node] = []
        self.texts: list[str] = []  # The description of each node, for `Composition.text`.
        self.leaves: dict[tuple[str, str | None], AnyFlow] = {}
        self._numbers: dict[AnyFlow, int] = {}
        self._module_names = _module_names(root)

    def add(self, flow: AnyFlow, path: str, depth: int) -> int:
        """Add a flow after its parts, and return the number of its node."""
        if depth > DEPTH_MAX:
            raise _too_large()
        if flow not in self._numbers:
            named = self._find_served_flow(flow, path)
            node, text = self._leaf(named) if named else self._combinator(flow, path, depth)
            settings = _own_isolation(flow) if named else _settings_of(flow)
            self._numbers[flow] = len(self.nodes)
            if settings:
                node = {**node, "settings": settings}
            if len(text) > _TEXT_MAX:
                text = f"{text[: _TEXT_MAX - 4]}...)"
            self.nodes.append(node)
            self.texts.append(text)
        return self._numbers[flow]

    def _find_served_flow(self, flow: AnyFlow, path: str) -> AnyFlow | None:
        """Return the flow under the name by which workers serve it, or None for a combinator that
        can be sent as data. Raises `ConfigError` for a flow that is neither.
        """
        if _has_name(flow):
            return flow
        if flow in self._module_names:
            return flow.with_meta(name=self._module_names[flow])
        code = _code_in(flow)
        if code is not None:
            raise ConfigError(
                f"{path}: {code} cannot be sent to a worker, as no code is sent. Make it part of a"
                " named flow, such as a function with @flow, and serve that on the workers"
            )
        return None

    def _leaf(self, flow: AnyFlow) -> tuple[Node, str]:
        name = flow.meta.name
        version = flow.meta.version
        first_of_name = self.leaves.setdefault((name, version), flow)
        if first_of_name.body is not flow.body and not _same_function(flow, first_of_name):
            raise ConfigError(
                f"the composition has two different flows named {name!r}, and a worker finds a"
                " flow by its name: give one of them another name with flow(..., name=...)"
            )
        return {"kind": "flow", "name": name, "version": version}, name

    def _combinator(self, flow: AnyFlow, path: str, depth: int) -> tuple[Node, str]:
        kind = _kind_of(flow)
        if kind == "wait_for_event" or flow.meta.durable:
            cause = "has durable=True" if flow.meta.durable else "waits for an event"
            raise ConfigError(
                f"{path} {cause}, which needs a store and not a coordinator: submit the flow to a"
                " DurableEngine"
            )
        parts = [
            self.add(part.flow, f"{path}{part.selector}/{part.flow.label}", depth + 1)
            for part in flow.body.parts
        ]
        node = {"kind": kind, "parts": parts, "arguments": COMBINATORS[kind].arguments(flow.body)}
        return node, f"{kind}({', '.join(self.texts[part] for part in parts)})"


def _same_function(one: AnyFlow, other: AnyFlow) -> bool:
    function = one.body.wrapped_function
    return (
        function is not None
        and one.body.kind == other.body.kind
        and function == other.body.wrapped_function
    )


def _kind_of(flow: AnyFlow) -> str:
    return "identity" if flow.body is identity.body else flow.body.kind


def _has_name(flow: AnyFlow) -> bool:
    """Return whether a flow has a name by which a worker could serve it."""
    flow = attempt_of(flow)
    body = flow.body
    name = flow.meta.name
    if isinstance(body, FunctionBody) and body is not identity.body:
        is_local = flow.is_implicit and "<locals>" in getattr(body.function, "__qualname__", "")
        return not is_local and name not in ("<lambda>", type(body.function).__name__)
    if body.kind == "on_error" and name == body.parts[0].flow.meta.name:
        return _has_name(body.parts[0].flow)  # `on_error` only repeats the name of its flow.
    return name != _kind_of(flow) or flow._is_named_as_kind


def _code_in(flow: AnyFlow) -> str | None:
    """Return a description of the code that a flow without a name holds itself, if it has any."""
    body = flow.body
    if _kind_of(flow) not in COMBINATORS:
        return None if body.kind == "wait_for_event" else _function_text(body.wrapped_function)
    for argument in ("key", "store", "factory"):
        if getattr(body, argument, None) is not None:
            return f"{body.kind}({argument}=...)"
    values = COMBINATORS[_kind_of(flow)].arguments(body).values()
    return next((_function_text(value) for value in values if callable(value)), None)


def _function_text(function: Any) -> str:
    code = getattr(function, "__code__", None)
    if code is None or isinstance(function, Flow):
        return f"a {type(function).__name__} object"
    subject = "the lambda" if code.co_name == "<lambda>" else f"the function {code.co_qualname}"
    return f"{subject} at {code.co_filename}, line {code.co_firstlineno},"


def _module_names(root: AnyFlow) -> dict[AnyFlow, str]:
    """Return the stages that have to be sent under the name of their variable in a module, which is
    how `holon worker FILE` serves them.

    There are two kinds. One holds code without a name, such as a lambda, and so cannot be sent as
    data. The other has taken the name of a function within it, as a combinator does that is used as
    a decorator.
    """
    stages = dict.fromkeys(stages_of(root))
    spaces = (namespace_of(stage.body.wrapped_function) for stage in stages)
    names = {}
    for space in {id(space): space for space in spaces}.values():
        for name, value in tuple(space.items()):
            is_stage = issubclass(type(value), Flow) and value in stages
            if not is_stage or name.startswith("_"):
                continue
            if any(leaf.meta.name == name or not _has_name(leaf) for leaf in _ends_of(value)):
                names[value] = name
    return names


def _ends_of(flow: AnyFlow) -> Iterator[AnyFlow]:
    """Yield the outermost stages that have a name or hold code."""
    pending = [flow]
    visited = set()
    while pending:
        stage = pending.pop()
        if stage in visited:
            continue
        visited.add(stage)
        if _has_name(stage) or _code_in(stage):
            yield stage
        else:
            pending.extend(part.flow for part in stage.body.parts)


def _settings_of(flow: AnyFlow) -> dict[str, Any]:
    """Return the settings that the user has given to a flow, without those at their default."""
    meta = flow.given_meta
    isolation, limit = flow.settings
    if meta is None:
        return {}
    settings = {
        "isolation": isolation != "auto" and isolation,
        "max_concurrency": limit and limit.most,
        "cancel_grace": meta.cancel_grace,
        "requires": list(meta.requires),
        "at_most_once": meta.at_most_once,
    }
    return {name: value for name, value in settings.items() if value}


def _own_isolation(leaf: AnyFlow) -> dict[str, Any]:
    """Return the isolation of a copy such as `flow(f, isolation="process")`. All other settings of
    a leaf are those of the worker.
    """
    original = namespace_of(leaf.body.wrapped_function).get(leaf.meta.name)
    if not isinstance(original, Flow) or not _same_function(original, leaf):
        return {}
    isolation = attempt_of(leaf).settings.isolation
    return {} if attempt_of(original).settings.isolation == isolation else {"isolation": isolation}


# --- reading a peer's tree ---


def _checked_nodes(tree: Any) -> list[Node]:
    if not isinstance(tree, dict) or type(tree.get("format")) is not int:
        raise _invalid("it has no format number")
    if tree["format"] != FORMAT:
        raise _invalid(f"this release reads only format {FORMAT}; upgrade the worker")
    nodes = tree.get("nodes")
    if not isinstance(nodes, list) or not nodes:
        raise _invalid("it has no nodes")
    if len(nodes) > STAGES_MAX:
        raise _too_large()
    for index, node in enumerate(nodes):
        if not _is_node(node, index):
            raise _invalid(f"node {index} is malformed")
        if node["kind"] != "flow" and node["kind"] not in COMBINATORS:
            raise _invalid(f"this release has no combinator {node['kind'][:40]!r}")
    _check_size(nodes)
    return nodes


def _is_node(node: Any, index: int) -> bool:
    """Return whether a node is well formed. Its parts must be nodes before `index`."""
    match node:
        case {"kind": "flow", "name": str(), "version": str() | None}:
            allowed_keys = {"kind", "name", "version", "settings"}
        case {"kind": str(kind), "parts": list(parts), "arguments": dict()} if kind != "flow":
            allowed_keys = {"kind", "parts", "arguments", "settings"}
            if not all(type(part) is int and 0 <= part < index for part in parts):
                return False
        case _:
            return False
    settings = node.get("settings", {})
    return (
        node.keys() <= allowed_keys and isinstance(settings, dict) and settings.keys() <= _SETTINGS
    )


def _check_size(nodes: list[Node]) -> None:
    """Raise `ConfigError` if the flow would be too deep or too large, or if unused nodes make the
    tree far larger than that flow.
    """
    depths: list[int] = []
    sizes: list[int] = []
    for node in nodes:
        parts = node.get("parts", ())
        depths.append(1 + max((depths[part] for part in parts), default=0))
        sizes.append(1 + sum(sizes[part] for part in parts))
        if depths[-1] > DEPTH_MAX or sizes[-1] > STAGES_MAX:
            raise _too_large()
    # A stage counts in its own size and in those of the nodes above it, so at most `DEPTH_MAX`
    # times. Only nodes that the root does not use can take the sum beyond this bound.
    if sum(sizes) > DEPTH_MAX * sizes[-1]:
        raise _invalid("it has nodes that are not used")


def _combined(node: Node, built: list[AnyFlow]) -> AnyFlow:
    """Build the flow of a combinator's node. `built` has the flows of all earlier nodes."""
    parts = [built[part] for part in node["parts"]]
    try:
        flow: AnyFlow = COMBINATORS[node["kind"]].make(*parts, **node["arguments"])
    except ConfigError:
        raise
    except (TypeError, ValueError, OverflowError) as error:
        raise _invalid(f"{node['kind']} has wrong arguments: {error}") from None
    return flow


def _with_settings(flow: AnyFlow, settings: dict[str, Any]) -> AnyFlow:
    """Apply the settings of a node. Of a served flow, a peer may change only the isolation."""
    with_own_settings = attempt_of(flow) if _has_name(flow) else flow
    present = _settings_of(with_own_settings)
    changes = {
        name: value for name, value in settings.items() if not _equal(present.get(name), value)
    }
    if changes.keys() - {"isolation"} and _has_name(flow):
        raise _invalid(f"it changes the settings of the served flow {flow.meta.name!r}")
    return flow.with_meta(**changes) if changes else flow


def _describes(nodes: list[Node], index: int, flow: AnyFlow) -> bool:
    """Return whether a node has the structure and the arguments of a flow."""
    node = nodes[index]
    parts = flow.body.parts
    if node["kind"] == "flow":
        return bool(node["name"] == flow.meta.name and node["version"] == flow.meta.version)
    if node["kind"] != _kind_of(flow) or len(node["parts"]) != len(parts):
        return False
    arguments = COMBINATORS[node["kind"]].arguments(flow.body)
    if not _equal(node["arguments"], arguments):
        return False
    pairs = zip(node["parts"], parts, strict=True)
    return all(_describes(nodes, part_index, part.flow) for part_index, part in pairs)


def _equal(one: Any, other: Any) -> bool:
    try:
        return bool(one == other)
    except TypeError, ValueError:  # The comparison of arrays or tables has no truth value.
        return False


def _invalid(reason: str) -> ConfigError:
    return ConfigError(f"the composition cannot be built: {reason}")


def _too_large() -> ConfigError:
    return ConfigError(
        f"a composition that is sent may have {STAGES_MAX:,} stages and {DEPTH_MAX} levels at most:"
        " give it a name with flow(..., name=...), and serve it on the workers"
    )
