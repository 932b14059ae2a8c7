"""The combinators: functions that build flows from flows.

Where to make a change:

- Retries: `failure.py`; those of an engine, `holon_actors/runtime/recovery.py`.
"""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:  # After a change of these imports, run `make names`.
    from holon_actors.flows.combinators.basic import constant, identity, merge, tap, validate
    from holon_actors.flows.combinators.branching import parallel, race, split
    from holon_actors.flows.combinators.caching import memoize
    from holon_actors.flows.combinators.choice import loop, repeat, when
    from holon_actors.flows.combinators.failure import fallback, maybe, result, retry
    from holon_actors.flows.combinators.items import filter, map, reduce
    from holon_actors.flows.combinators.pacing import batch, debounce, throttle
    from holon_actors.flows.combinators.piping import compose, pipe
    from holon_actors.flows.combinators.sharing import rate_limit
    from holon_actors.flows.combinators.shielding import shield
    from holon_actors.flows.combinators.timing import timeout
    from holon_actors.flows.combinators.waiting import child, sleep, wait_for_event
else:
    __getattr__, __dir__ = on_first_use(__name__, with_submodules=True)

__all__ = [
    "batch",
    "child",
    "compose",
    "constant",
    "debounce",
    "fallback",
    "filter",
    "identity",
    "loop",
    "map",
    "maybe",
    "memoize",
    "merge",
    "parallel",
    "pipe",
    "race",
    "rate_limit",
    "reduce",
    "repeat",
    "result",
    "retry",
    "shield",
    "sleep",
    "split",
    "tap",
    "throttle",
    "timeout",
    "validate",
    "wait_for_event",
    "when",
]
