"""Runs the function of `holon node --setup` around the life of the node.

The function may be sync or async. It may yield once, or return a context manager. The part after
the `yield` is its *cleanup*, which runs as after a normal end, whatever has ended the node.
"""

import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    aclosing,
    asynccontextmanager,
    closing,
    contextmanager,
)
from dataclasses import dataclass

import click

from holon_actors.actors import ActorSystem
from holon_actors.cli.input.loading import load_callable
from holon_actors.cli.output.writing import data_only_stdout
from holon_actors.errors import ConfigError
from holon_actors.util.annotations import signature_of
from holon_actors.util.values.secret_errors import without_secrets

_FINISHED = object()


class _YieldedTwice(Exception):
    """The function has reached a second `yield`."""


@dataclass(frozen=True)
class NodeSetup:
    """The function that `target` names, as FILE:NAME."""

    target: str
    function: Callable[[ActorSystem], object]

    @classmethod
    def load(cls, target: str) -> NodeSetup:
        """Load and check the function. Raises FlowLoadError and `ConfigError`."""
        function = load_callable(target)
        try:
            signature_of(function, follow_wrapped=False).bind(None)
        except TypeError:
            raise ConfigError(
                f"--setup {target}: the function must take one argument, the node's ActorSystem"
            ) from None
        except ValueError:
            pass  # A function that is written in C may have no signature.
        return cls(target, function)

    @asynccontextmanager
    async def run(self, system: ActorSystem) -> AsyncIterator[None]:
        """Call the function before the block, and run its cleanup afterwards.

        Raises `ClickException` if either fails.
        """
        cleanup = AsyncExitStack()
        # Programs read the node's address from the first line of stdout.
        with self._reporting("failed"), data_only_stdout():
            await _enter(self.function(system), cleanup)
        try:
            yield
        finally:
            with self._reporting("failed in its cleanup"):
                await cleanup.aclose()

    @contextmanager
    def _reporting(self, outcome: str) -> Iterator[None]:
        """Name the option in an error, whose own class would select a misleading exit code."""
        try:
            yield
        except _YieldedTwice:
            raise click.ClickException(
                f"--setup {self.target} yielded twice; it may yield only once"
            ) from None
        except Exception as error:  # noqa: BLE001  # The user's function may raise anything.
            cause = without_secrets(error)
            text = ": ".join(filter(None, (type(cause).__name__, str(cause))))
            raise click.ClickException(
                f"--setup {self.target} {outcome}: {text} (--debug shows the traceback)"
            ) from cause


async def _enter(result: object, cleanup: AsyncExitStack) -> None:
    """Run what the function has returned up to its `yield`, and add the rest to `cleanup`."""
    if isinstance(result, AsyncGenerator):
        await anext(result, None)
        cleanup.push_async_callback(_finish_async_generator, result)
    elif isinstance(result, Generator):
        next(result, None)
        cleanup.callback(_finish_generator, result)
    elif isinstance(result, AbstractAsyncContextManager):
        await cleanup.enter_async_context(result)
    elif isinstance(result, AbstractContextManager):
        cleanup.enter_context(result)
    elif inspect.iscoroutine(result):
        await result


async def _finish_async_generator(generator: AsyncGenerator[object]) -> None:
    async with aclosing(generator):
        if await anext(generator, _FINISHED) is not _FINISHED:
            raise _YieldedTwice


def _finish_generator(generator: Generator[object, None, object]) -> None:
    with closing(generator):
        if next(generator, _FINISHED) is not _FINISHED:
            raise _YieldedTwice
