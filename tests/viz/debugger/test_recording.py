"""Recordings: files of them, looking at them, and the test cases that they make."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Args, flow, flows
from holon_actors.viz import Debugger, DebuggerError, Playback, Recording, RecordingError


@flow
def half(x: int) -> float:
    return x / 2


@flow
def tenth(x: float) -> float:
    if x < 0:
        raise ValueError("below zero")
    return x / 10


made = half | flow(flows.parallel(tenth=tenth, same=flows.identity), name="both") | str
NODES = ["pipe", "half", "both", "tenth", "identity", "str"]


async def recorded(value: Any) -> Recording:
    debugger = Debugger(made)
    await debugger.run(value)
    return debugger.recording()


async def test_a_recording_is_the_same_after_it_was_saved(tmp_path: Path) -> None:
    recording = await recorded(10)
    recording.save(tmp_path / "run.json")
    assert Recording.load(tmp_path / "run.json") == recording
    assert [run.node for run in recording.runs] == NODES


async def test_a_run_becomes_a_case_with_its_result_or_its_error() -> None:
    assert (await recorded(10)).test_case("ten") == {
        "name": "ten",
        "input": 10,
        "expected": "{'tenth': 0.5, 'same': 5.0}",
    }
    failed = (await recorded(-10)).test_case()
    assert failed == {"name": "recorded pipe", "input": -10, "error": "ValueError: below zero"}


async def test_an_edited_run_makes_no_case() -> None:
    debugger = Debugger(made)
    debugger.set_breakpoint("tenth")
    await debugger.run(10)
    debugger.edit(3)
    await debugger.resume()
    with pytest.raises(RecordingError, match="a value was edited at 'tenth'"):
        debugger.recording().test_case()


async def test_values_without_a_json_form_are_shown_and_make_no_case() -> None:
    debugger = Debugger(flow(lambda _: object(), name="thing"))
    await debugger.run(1)
    recording = debugger.recording()
    assert recording.result.startswith("<object object")
    with pytest.raises(RecordingError, match=r"object .*JSON"):
        recording.test_case()


async def test_a_recording_is_looked_at_like_a_run() -> None:
    playback = Playback(await recorded(10))
    names = []
    while (run := playback.current) is not None:
        names.append(run.node)
        playback.step_into()
    assert names == NODES
    for _ in range(4):
        playback.back()
    assert [run.node for run in playback.stack] == ["pipe", "both"]
    run = playback.step()
    assert run is not None
    assert run.node == "str"
    playback.back()
    run = playback.step_out()
    assert run is not None
    assert run.node == "str"
    assert playback.run_to() is None


@pytest.mark.parametrize("text", ["", "[]", '{"format": 2}', '{"format": 1, "runs": 5}'])
def test_another_file_is_refused(tmp_path: Path, text: str) -> None:
    path = tmp_path / "other.json"
    path.write_text(text)
    with pytest.raises(RecordingError, match="not a recording"):
        Recording.load(path)


def test_an_empty_recording_cannot_be_looked_at(tmp_path: Path) -> None:
    path = tmp_path / "empty.json"
    facts = {"flow": "f", "input": 1, "result": 2, "error": None, "no_case": "", "runs": []}
    path.write_text(json.dumps({"format": 1, **facts}))
    with pytest.raises(DebuggerError, match="no nodes"):
        Playback(Recording.load(path))


async def test_arguments_that_no_plain_input_can_pass_make_no_case():
    @flow
    def keep(days=30, *, force=False):
        return [days, force]

    debugger = Debugger(keep)
    await debugger.run(Args(force=True))
    with pytest.raises(RecordingError, match="only Args"):
        debugger.recording().test_case()

    await debugger.run(Args(days=7))
    assert debugger.recording().test_case("a") == {"name": "a", "input": 7, "expected": [7, False]}
    await debugger.run(Args())
    assert debugger.recording().test_case("b") == {"name": "b", "expected": [30, False]}


async def test_a_recording_has_each_value_as_it_was_at_its_node():
    def grow(cart):
        cart["items"].append(len(cart["items"]))
        return cart

    debugger = Debugger(flow(grow) | grow)
    await debugger.run({"items": []})

    seen = [(run.value["items"], run.result["items"]) for run in debugger.recording().runs]
    assert seen == [([], [0, 1]), ([], [0]), ([0], [0, 1])]
