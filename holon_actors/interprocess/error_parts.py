"""Pickles exceptions for the way to another process, together with the exceptions inside them.

An exception can hold others: as its cause or context, as a member of a group, or as an attribute.
All keep their types, attributes and notes, and each gets a note with its traceback, which cannot be
pickled.

Many exceptions can be pickled but not unpickled, because the arguments that they pass to their base
class are not those of their own constructor. Such exceptions are rebuilt without a call of the
constructor. Every form is tried out in the sending process. An exception that cannot be sent in any
form is replaced by a description, and does not affect the others.

A *reduction* is what `__reduce__` returns: the recipe by which pickle rebuilds an object.
"""

import copyreg
import io
import pickle
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from types import FunctionType
from typing import Any, Literal, NamedTuple, TypeAlias

from holon_actors.errors import builtin_base
from holon_actors.interprocess import known_classes
from holon_actors.util.tracebacks import TRACEBACK_TITLE, application_frames
from holon_actors.util.user_errors import error_text
from holon_actors.util.values.secret_errors import without_secrets

# One exception, pickled with its cause and context and then without them. The receiver takes the
# first pickle that it can load.
PackedError: TypeAlias = tuple[bytes, ...]

# Returns the replacement for an exception that cannot be sent. It must be possible to pickle it.
Describe: TypeAlias = Callable[[BaseException], BaseException]

# How an exception is sent: rebuilt by its constructor or its own `__reduce__`, rebuilt without
# them, or replaced by a description.
_Form: TypeAlias = Literal["whole", "parts", "described"]
_Reduction: TypeAlias = Any  # what `__reduce__` returns

_TRACEBACK_CHARS = 16_000


def pack_error(error: BaseException, place: str, describe: Describe) -> PackedError | None:
    """Return an exception in a form for `unpack_error`, or None if it cannot be pickled.

    `place` introduces the notes with tracebacks, for example "in process 17".
    """
    error = without_secrets(error)  # it needs the frames, which stay here
    packing = _Packing(place, describe, {}, linked=True)
    packed = _pickled(error, packing.reduced)
    if packed is None:
        packing = packing._replace(forms=_forms_of(error))
        if packing.forms[id(error)] == "described":
            return None
        packed = _pickled(error, packing.reduced)
    if error.__cause__ is None and error.__context__ is None:
        return None if packed is None else (packed,)
    # The receiver may lack the module of a cause. The chain may also be too long for pickle.
    alone = _pickled(error, packing._replace(linked=False).reduced)
    return tuple(data for data in (packed, alone) if data is not None) or None


def unpack_error(packed: PackedError) -> BaseException:
    """Return the exception. Raises any error of unpickling it, and TypeError if it is none."""
    *fuller_pickles, last = packed
    for data in fuller_pickles:
        try:
            return _loaded(data)
        except Exception:  # noqa: BLE001, S112  # user code may raise anything; try the next one
            continue
    return _loaded(last)


def type_name(value: object) -> str:
    """Return the name of the value's class, with the module if it is not a built-in one."""
    cls = type(value)
    name: str = cls.__qualname__
    return name if cls.__module__ == "builtins" else f"{cls.__module__}.{name}"


# --- sending ---


class _Packing(NamedTuple):
    """How to reduce each exception for pickle. The form of those not in `forms` is "whole"."""

    place: str
    describe: Describe
    forms: dict[int, _Form]  # by the id of the exception
    linked: bool  # with causes and contexts

    def reduced(self, error: BaseException) -> _Reduction:
        form = self.forms.get(id(error), "whole")
        if form == "described":
            return self.describe(error).__reduce_ex__(pickle.HIGHEST_PROTOCOL)
        links = None
        if self.linked:
            links = error.__cause__, error.__context__, error.__suppress_context__
        return _reduction(error, form, self._notes(error), links)

    def _notes(self, error: BaseException) -> list[str] | None:
        notes = getattr(error, "__notes__", None)
        all_notes = list(notes) if isinstance(notes, list) else []
        if error.__traceback__ is not None:
            all_notes.append(f"{self.place}:\n{_own_traceback(error)}")
        return all_notes or None


def _own_traceback(error: BaseException) -> str:
    """Return the traceback of one exception, without those that it holds."""
    try:
        calls = "".join(traceback.format_tb(application_frames(error)))[-_TRACEBACK_CHARS:]
    except Exception as broken:  # noqa: BLE001  # a module's loader may fail to return its source
        calls = f"  (formatting the traceback raised {type(broken).__name__})\n"
    return f"{TRACEBACK_TITLE}\n{calls}{type_name(error)}: {error_text(error)}"


def _reduction(error: BaseException, form: _Form, notes: Any, links: Any) -> _Reduction:
    """Return the reduction of an exception in the form "whole" or "parts". `links` are its cause,
    its context and its `__suppress_context__`, or None to leave them out.
    """
    cls = type(error)
    reduce = copyreg.dispatch_table.get(cls)
    # Dask registers tblib's reducer for all exceptions, and it loses the arguments of built-in
    # ones.
    if getattr(reduce, "__module__", None) == "tblib.pickling_support":
        reduce = None
    if form == "parts":
        return _made, (cls, error.args), (error.__dict__, error.args, notes, links), *_RESTORE
    reduction = error.__reduce_ex__(pickle.HIGHEST_PROTOCOL) if reduce is None else reduce(error)
    # A global name, or a reduction with the items of a container, is left as it is.
    if isinstance(reduction, str) or len(reduction) > 3:
        return reduction
    make, args, *rest = reduction
    # The constructor may have derived other arguments for its base class from those given.
    own_args = error.args if reduce is None and _has_usual_reduce(cls) else None
    state = rest[0] if rest else None
    return make, args, (state, own_args, notes, links), *_RESTORE


def _has_usual_reduce(cls: type[BaseException]) -> bool:
    names = {"__reduce__", "__reduce_ex__"}
    defining_class = next(base for base in cls.__mro__ if names & vars(base).keys())
    return defining_class.__module__ == "builtins"


def _forms_of(error: BaseException) -> dict[int, _Form]:
    """Return how to send an exception and all that it holds, each tried out by itself."""
    forms: dict[int, _Form] = {}
    waiting = deque([error])
    while waiting:
        current = waiting.popleft()
        if id(current) not in forms:
            forms[id(current)] = _form_of(current, waiting.append)
            waiting.extend(e for e in (current.__cause__, current.__context__) if e is not None)
    return forms


def _form_of(error: BaseException, on_inner: Callable[[BaseException], None]) -> _Form:
    """Return how to send an exception. `on_inner` is called with each exception that it holds."""
    forms: tuple[_Form, ...] = ("whole", "parts")
    for form in forms:

        def reduced(other: BaseException, form: _Form = form) -> _Reduction:
            if other is error:
                return _reduction(error, form, None, None)
            on_inner(other)
            return Exception, ()

        if _pickled(error, reduced) is not None:
            return form
    return "described"


def _pickled(error: BaseException, reduced: Callable[[BaseException], _Reduction]) -> bytes | None:
    """Return the exception as bytes that can be loaded, or None."""
    for kind in _picklers():
        file = io.BytesIO()
        try:
            kind(file, reduced).dump(error)
            _loaded(file.getvalue())
        except Exception:  # noqa: BLE001, S112  # user code may raise anything; try the next way
            continue
        return file.getvalue()
    return None


def _picklers() -> Iterator[Any]:
    """Yield the pickler classes to try, the faster one first."""
    yield _PlainPickler
    # Sends classes of the main script as code. Takes a while to import, and is rarely needed.
    from holon_actors.interprocess.context_parts import code_pickler  # noqa: PLC0415

    class CodePickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        def __init__(self, file: Any, reduced: Callable[[BaseException], _Reduction]) -> None:
            super().__init__(file, protocol=pickle.HIGHEST_PROTOCOL)
            self._reduced = reduced

        def reducer_override(self, value: Any) -> _Reduction:
            if isinstance(value, BaseException):
                return self._reduced(value)
            return super().reducer_override(value)

    yield CodePickler


class _PlainPickler(pickle.Pickler):
    def __init__(self, file: Any, reduced: Callable[[BaseException], _Reduction]) -> None:
        super().__init__(file, protocol=pickle.HIGHEST_PROTOCOL)
        self._reduced = reduced

    def reducer_override(self, value: Any) -> _Reduction:
        if isinstance(value, BaseException):
            return self._reduced(value)
        if isinstance(value, type | FunctionType) and value.__module__ == "__main__":
            raise pickle.PicklingError("the other process has a different main script")
        return NotImplemented


# --- receiving ---


def _loaded(data: bytes) -> BaseException:
    error = known_classes.loads(data)
    if not isinstance(error, BaseException):  # an exception's own __reduce__ may return anything
        raise TypeError(f"{error!r} is not an exception")
    return error


def _made(cls: type[BaseException], args: tuple[Any, ...]) -> BaseException:
    """Make an exception without a call of its own constructor."""
    maker = builtin_base(cls)
    error: BaseException = maker.__new__(cls, *args)
    try:
        maker.__init__(error, *args)  # sets the fields of built-in classes, such as `errno`
    except TypeError:
        pass  # these are not the arguments that the built-in class takes
    return error


def _restored(error: BaseException, facts: tuple[Any, ...]) -> None:
    """Set the attributes, notes and causes of an unpickled exception. This avoids `setattr`, which
    frozen exceptions reject.
    """
    state, args, notes, links = facts
    if state:
        try:
            error.__setstate__(state)
        except Exception:
            if not isinstance(state, dict):
                raise
            error.__dict__.update(state)
    kind: Any = BaseException
    if args is not None:
        kind.args.__set__(error, args)
    if notes is not None:
        error.__dict__["__notes__"] = notes
    if links is not None:
        cause, context, suppressed = links
        kind.__cause__.__set__(error, cause)
        kind.__context__.__set__(error, context)
        kind.__suppress_context__.__set__(error, suppressed)


# The last three items of a reduction: no list items, no dict items, and the state setter.
_RESTORE = (None, None, _restored)
