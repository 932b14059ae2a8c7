"""The fixture `holon_engine`. pytest loads this module at every start, so it imports nothing else
of Holon until a test uses the fixture.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from holon_actors.testing import BlockingTestEngine

_engines = pytest.StashKey["list[BlockingTestEngine]"]()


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
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, None, None]:
    """Add the timeline of the engine to the exception of a test."""
    if call.excinfo is not None and (engines := item.stash.get(_engines, None)):
        from holon_actors.testing.engine import add_timeline  # noqa: PLC0415

        add_timeline(call.excinfo.value, engines[-1].timeline)
    yield
