"""Opens and closes one instance of a resource: runs its function, or its generator up to the
`yield` and from there to its end.
"""

from inspect import isasyncgen, isawaitable, iscoroutine, isgenerator
from types import TracebackType
from typing import Any, NoReturn

from holon_actors.errors import Rejected
from holon_actors.flows.errors import ResourceError, add_note
from holon_actors.flows.resources import Resource
from holon_actors.util.retry_log import cause_of

_NO_YIELD = "its generator finished without yielding a value"
_SECOND_YIELD = "its generator yielded more than once"


def _is_failure(error: BaseException) -> bool:
    """Return whether an error of a resource becomes a `ResourceError`. `sys.exit("no API key")`
    does, but not a subclass of `SystemExit`, with which a worker process is stopped.
    """
    is_error = isinstance(error, Exception) and not isinstance(error, Rejected)
    return is_error or type(error) is SystemExit


def _reject_async(returned: Any) -> NoReturn:
    if iscoroutine(returned):
        returned.close()
    raise TypeError(f"its function is sync, but returned {returned!r}: declare it `async def`")


class Instance:
    """A context manager for one instance: a sync one for a sync resource, else an async one.

    An error of the block is raised at the `yield`, and propagates even if the generator catches it.
    """

    __slots__ = ("_arguments", "_flow", "_generator", "resource")

    def __init__(self, opened: Resource[Any], arguments: dict[str, Any], flow: str) -> None:
        self.resource = opened
        self._arguments = arguments
        self._flow = flow
        self._generator: Any = None

    def __enter__(self) -> Any:
        try:
            returned = self.resource.function(**self._arguments)
            if iscoroutine(returned) or isasyncgen(returned):
                _reject_async(returned)
            if not isgenerator(returned):
                return returned
            self._generator = returned
            for value in returned:
                return value
        except BaseException as error:
            if not _is_failure(error):
                raise
            raise self._error(f"it failed to open: {cause_of(error)}") from error
        raise self._error(_NO_YIELD)

    async def __aenter__(self) -> Any:
        try:
            returned = self.resource.function(**self._arguments)
            if not isasyncgen(returned):
                return await returned if isawaitable(returned) else returned
            self._generator = returned
            async for value in returned:
                return value
        except BaseException as error:
            if not _is_failure(error):
                raise
            raise self._error(f"it failed to open: {cause_of(error)}") from error
        raise self._error(_NO_YIELD)

    def __exit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        generator = self._generator
        if generator is None:
            return
        try:
            if error is None:
                next(generator)
            else:
                generator.throw(error)
            generator.close()
        except StopIteration:
            return
        except BaseException as raised:  # noqa: BLE001
            self._on_raised(raised, error, traceback)
        else:
            raise self._error(_SECOND_YIELD)

    async def __aexit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        generator = self._generator
        if generator is None:
            return
        try:
            if error is None:
                await anext(generator)
            else:
                await generator.athrow(error)
            await generator.aclose()
        except StopAsyncIteration:
            return
        except BaseException as raised:  # noqa: BLE001
            self._on_raised(raised, error, traceback)
        else:
            raise self._error(_SECOND_YIELD)

    def _on_raised(
        self, raised: BaseException, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Raise what the generator has `raised` while closing, unless that is the block's own
        `error`.
        """
        # A generator turns a StopIteration that passes through it into a RuntimeError.
        is_stop = isinstance(error, StopIteration | StopAsyncIteration)
        was_converted = is_stop and raised.__cause__ is error
        if error is not None and (raised is error or was_converted):
            # The original traceback is restored, which has no frames of the resource.
            BaseException.with_traceback(error, traceback)
            return
        if not _is_failure(raised):
            raise raised
        if error is not None and raised.__cause__ is error:
            # The resource has translated the flow's error with `raise ... from`, so the new one
            # counts.
            add_note(raised, f"raised by resource {self.resource.name!r} of flow {self._flow!r}")
            raise raised
        raise self._error(f"it failed to close: {cause_of(raised)}") from raised

    def _error(self, reason: str) -> ResourceError:
        return ResourceError(self._flow, self.resource.name, reason)
