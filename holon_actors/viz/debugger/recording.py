"""Recordings: a debugged run as JSON, to be looked at later or to become a test case.

A recording has the flow's input and outcome, and the run of each *node*, which is a function or a
composition within the flow. Values that have no JSON form are kept as their `repr`. The file has a
format number, and a file with another number is rejected.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, fields
from os import PathLike
from pathlib import Path
from typing import Any, Self

from holon_actors.errors import ResultNotJson
from holon_actors.flows.inputs import Args, without_flow
from holon_actors.telemetry.tracer import error_line
from holon_actors.typed_values.json_values import (
    escape_bytes,
    mark_bytes,
    with_bytes_texts,
    with_marks,
)
from holon_actors.typed_values.served_values import served_plain
from holon_actors.typed_values.to_json import dump_json, plain
from holon_actors.util.wire_names import wire_named
from holon_actors.viz.debugger.errors import RecordingError
from holon_actors.viz.debugger.node_run import NOT_STARTED, NodeRun, as_one_input, recorded_form

_FORMAT = 1


@wire_named("holon_actors.viz.debugger.recording.RecordedRun")
@dataclass(frozen=True, kw_only=True)
class RecordedRun:
    """A run of a node, in plain values. `parent` is the number of the enclosing run."""

    number: int
    node: str
    path: str
    parent: int | None
    value: Any
    status: str  # as in `NodeRun`
    result: Any = None
    error: str | None = None
    edited: bool = False

    @classmethod
    def of(cls, run: NodeRun) -> Self:
        """Return a snapshot of a run, with its values as they were when it started and returned."""
        value = run._recorded_value
        result = run._recorded_result
        if value is NOT_STARTED:
            value = recorded_form(run.value)
            result = recorded_form(run.result)
        return cls(
            number=run.number,
            node=run.node,
            path=run.path,
            parent=None if run.parent is None else run.parent.number,
            value=value,
            status=run.status,
            result=result,
            error=None if run.error is None else error_line(run.error),
            edited=run.edited,
        )


@wire_named("holon_actors.viz.debugger.recording.Recording")
@dataclass(frozen=True, kw_only=True)
class Recording:
    """A debugged run from its input to its outcome."""

    flow: str
    input: Any
    result: Any = None
    error: str | None = None  # "ValueError: text" if the flow failed
    no_case: str = ""  # why the run does not make a test case
    has_input: bool = True  # False if the flow has kept its defaults
    runs: tuple[RecordedRun, ...] = field(default=(), repr=False)

    @classmethod
    def of(
        cls,
        flow: str,
        value: Any,
        outcome: tuple[bool, Any],
        history: Iterable[NodeRun],
        *,
        edited: NodeRun | None = None,
    ) -> Self:
        """Return the recording of a finished run. `edited` is a run whose value was edited, because
        `history` may no longer contain it.
        """
        history = tuple(history)
        succeeded, result = outcome
        edited = edited or next((run for run in history if run.edited), None)
        no_case_reason = "" if edited is None else f"a value was edited at {edited.node!r}"
        if not succeeded and not isinstance(result, Exception):
            no_case_reason = "the run was cancelled"
        plain_value = as_one_input(value)
        is_args = type(plain_value) is Args
        has_input = bool(plain_value.args or plain_value.kwargs) if is_args else True
        if is_args and has_input:
            no_case_reason = (
                no_case_reason or "only Args can pass its arguments, and a case has a plain input"
            )
        if is_args:
            plain_value = without_flow(plain_value)
        recorded_input = repr(value)
        try:
            # This is the form from which the flow can read the input again.
            recorded_input = served_plain(plain_value)
            if succeeded:
                plain(result)  # raises for a result that a test case cannot have
        except ResultNotJson as error:
            no_case_reason = no_case_reason or f"a value is not serializable ({error.reason})"
        return cls(
            flow=flow,
            input=recorded_input,
            result=recorded_form(result) if succeeded else None,
            error=None if succeeded else error_line(result),
            no_case=no_case_reason,
            has_input=has_input,
            runs=tuple(map(RecordedRun.of, history)),
        )

    def test_case(self, name: str | None = None) -> dict[str, Any]:
        """Return the run as a case for `holon test`, with its input and its result or error.

        Raises `RecordingError` if a value was edited, or cannot be serialized as JSON.
        """
        if self.no_case:
            raise RecordingError(f"cannot create a test case from the run: {self.no_case}")
        case = {"name": name or f"recorded {self.flow}"}
        if self.has_input:
            case["input"] = self.input
        if self.error is None:
            case["expected"] = self.result
        else:
            case["error"] = self.error
        return case

    def save(self, path: str | PathLike[str]) -> None:
        """Write the recording to a file. Raises `OSError`."""
        content = {"format": _FORMAT, **asdict(self), "input": with_marks(self.input)}
        Path(path).write_text(escape_bytes(dump_json(content)) + "\n", "utf-8")

    @classmethod
    def load(cls, path: str | PathLike[str]) -> Self:
        """Read a file that `save` wrote. Raises `OSError` and `RecordingError`."""
        try:
            content = with_bytes_texts(json.loads(mark_bytes(Path(path).read_text("utf-8"))))
        except ValueError as error:
            raise RecordingError(f"{str(path)!r} is not a recording: {error}") from None
        if not isinstance(content, dict) or content.pop("format", None) != _FORMAT:
            raise RecordingError(f"{str(path)!r} is not a recording of format {_FORMAT}")
        try:
            runs = tuple(map(_read_run, content.pop("runs")))
            content.setdefault("has_input", True)  # earlier releases do not write it
            return cls(runs=runs, **{name: content[name] for name in _NAMES})
        except (KeyError, TypeError, AttributeError) as error:
            raise RecordingError(f"{str(path)!r} is not a recording: {error!r}") from None


_NAMES = tuple(member.name for member in fields(Recording) if member.name != "runs")


def _read_run(content: dict[str, Any]) -> RecordedRun:
    """Return a run from its JSON form. Members that a later version has added are ignored."""
    return RecordedRun(**{member.name: content[member.name] for member in fields(RecordedRun)})
