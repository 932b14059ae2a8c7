"""The fixture `holon_engine`. pytest loads this module at every start, so it imports nothing else
of Holon until a test uses the fixture.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from holon_actors.testing import BlockingTestEngine

_engines = pytest.StashKey["list[BlockingTestEngine]"]()


class _PlainImports:
    """Finds Holon's modules before pytest does. That would rewrite the assertions in all of them,
    as they come with a plugin, which takes seconds in every new environment.
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: object = None
    ) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        is_ours = name.startswith(("holon_actors.", "holon_transports."))
        return PathFinder.find_spec(name, path) if is_ours else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Let Holon load from its ordinary bytecode."""
    finder = _PlainImports()
    finder_names = [type(other).__name__ for other in sys.meta_path]
    if "AssertionRewritingHook" in finder_names:  # the finders of other plugins stay ahead
        sys.meta_path.insert(finder_names.index("AssertionRewritingHook"), finder)

    def remove() -> None:
        sys.meta_path[:] = [other for other in sys.meta_path if other is not finder]

    early_config.add_cleanup(remove)


@pytest.fixture
def holon_engine(request: pytest.FixtureRequest) -> Iterator[Callable[..., BlockingTestEngine]]:
    """Return a function with the arguments of `holon_actors.testing.TestEngine`. It returns a
    blocking engine, which closes with the test.
    """
    from holon_actors.testing import TestEngine  # noqa: PLC0415

    engines = request.node.stash[_engines] = []
    with ExitStack() as stack:

        def open_engine(*arguments: Any, **settings: Any) -> BlockingTestEngine:
            engine = stack.enter_context(TestEngine(*arguments, **settings))
            engines.append(engine)
            return engine

        yield open_engine
    engines.clear()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None]:
    """Add the timeline of the engine to the exception of a test."""
    engines = item.stash.get(_engines, None)
    if call.excinfo is not None and engines:
        from holon_actors.testing.engine import add_timeline  # noqa: PLC0415

        add_timeline(call.excinfo.value, engines[-1].timeline)
    yield
