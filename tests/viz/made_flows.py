"""Flows for property tests: any composition of small functions, with any names."""

from __future__ import annotations

from typing import Any

from hypothesis import strategies as st

from holon_actors import Flow, flow, flows

Made = Flow[Any, Any]

# Characters and words that mean something in DOT, Mermaid, HTML or Markdown.
HOSTILE = st.sampled_from(
    [
        'a"b\\n<i>&amp;#35;',
        "end",
        "subgraph",
        "`x` **y**",
        "click n0 call alert()",
        "%%{init: {}}%%",
        "--> n1",
        "]] )) }} |x|",
        "</svg><script>",
        "javascript:0",
        "\\",
        "\\N",
        "$$x$$",
        "a\u202eb",
        "fa:fa-car",
        "1. one",
        "- x",
        "__init__",
        "www.example.org",
        "http://127.0.0.1:80/_a_",
    ]
)
NAMES = st.one_of(HOSTILE, st.text(min_size=1, max_size=20))


@flow
def inc(x: Any) -> Any:
    return x + 1


@flow
async def double(x: Any) -> Any:
    return 2 * x


@flow
def fail_on_even(x: Any) -> Any:
    if x % 2 == 0:
        raise ValueError(f"{x} is even")
    return x


def pair(x: Any) -> list[Any]:
    return [x, x + 1]


def is_big(x: Any) -> bool:
    return bool(x > 5)


LEAVES: list[Made] = [inc, double, fail_on_even, flows.identity]


def _total(results: dict[str, Any]) -> Any:
    return sum(results.values())


@st.composite
def made_flows(draw: st.DrawFn, depth: int = 3) -> Made:
    """Return a flow from a number to a number, sync or async."""
    kind = draw(st.sampled_from(KINDS)) if depth else "leaf"
    if kind == "leaf":
        return draw(st.sampled_from(LEAVES))

    def part() -> Made:
        return draw(made_flows(depth - 1))

    match kind:
        case "named":
            return flow(part(), name=draw(NAMES))
        case "pipe":
            return flows.pipe(part(), part())
        case "parallel":
            names = draw(st.lists(NAMES, min_size=1, max_size=3, unique=True))
            made: Made = flows.parallel(**{name: part() for name in names}) | _total
            return made
        case "list":
            return flows.parallel([part(), part()]) | sum
        case "when":
            return flows.when(is_big, part(), part())
        case "fallback":
            return flows.fallback(part(), part())
        case "retry":
            return flows.retry(part(), 1, delay=0)
        case "repeat":
            return flows.repeat(part(), 2)
        case "timeout":
            return flows.timeout(part(), 60)
        case _:
            each: Made = flow(pair) | flows.map(part()) | sum
            return each


KINDS = (
    "leaf",
    "named",
    "pipe",
    "parallel",
    "list",
    "when",
    "fallback",
    "retry",
    "repeat",
    "timeout",
    "map",
)
