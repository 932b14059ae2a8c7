"""A process of a cluster keeps a resource for as long as it is sent the same code and values."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import pytest

from holon_actors import flow, needs, resource
from holon_actors.distributed.backends.flow_code import FlowCode
from holon_actors.distributed.backends.resource_versions import ResourceVersions, Version
from tests.distributed.test_backends_versions import answer
from tests.mesh.processes import REPOSITORY

pytestmark = pytest.mark.system

SCRIPT = """
import pickle, sys, uuid
from holon_actors import flow, needs, resource
from holon_actors.distributed.backends import FlowCode

LABELS = {"cat", "dog", "bird", "fish"}

@resource
def labels():
    return LABELS

@resource
def model(known=needs(labels)):
    return uuid.uuid4().hex

@flow
def predict(row, *, instance=needs(model)):
    return instance

sys.stdout.buffer.write(pickle.dumps(FlowCode.of(predict).packed))
"""


@pytest.fixture(scope="module")
def run() -> Iterator[Callable[..., Any]]:
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        yield lambda code: pool.submit(answer, code).result()


def model_of(checkpoint: str, log: Path) -> Any:
    @resource
    def model() -> Iterator[str]:
        with log.open("a", buffering=1) as file:
            print(f"+{checkpoint}", file=file)
            yield checkpoint
            print(f"-{checkpoint}", file=file)

    return model


def code_with(needed: Any, **options: Any) -> Any:
    return FlowCode.of(flow(lambda _, *, instance=needs(needed): instance, **options)).packed


def test_another_run_of_a_script_opens_its_resource_again(run: Any) -> None:
    def code_of_run() -> Any:
        environment = dict(os.environ)
        environment["PYTHONPATH"] = f"{REPOSITORY}:{REPOSITORY / 'transports'}"
        command = [sys.executable, "-c", SCRIPT]
        return pickle.loads(subprocess.check_output(command, env=environment))

    first = code_of_run()
    assert run(first) == run(first) != run(code_of_run())


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_another_run_opens_the_resource_of_its_own_module_again(
    run: Any, tmp_path: Path, isolation: str
) -> None:
    module, last_line = SCRIPT.rstrip().rsplit("\n", 1)
    module = module.replace("@flow", f"@flow(isolation={isolation!r})")
    (tmp_path / f"scoring_{isolation}.py").write_text(module)

    def code_of_run() -> Any:
        command = [sys.executable, "-c", f"from scoring_{isolation} import *\n{last_line}"]
        return pickle.loads(subprocess.check_output(command, cwd=tmp_path))

    monday, tuesday = code_of_run(), code_of_run()
    old_model = run(monday)
    new_model = run(tuesday)
    assert new_model != old_model
    if isolation == "thread":  # Runs that take turns do not load a model for each batch.
        assert run(monday) == run(tuesday) == new_model


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_the_old_model_closes_before_the_new_one_opens(
    run: Any, tmp_path: Path, isolation: str
) -> None:
    log = tmp_path / "log"
    for checkpoint in "ab":
        assert run(code_with(model_of(checkpoint, log), isolation=isolation)) == checkpoint
    assert log.read_text().split() == ["+a", "-a", "+b"]


def test_jobs_that_take_turns_end_up_keeping_both_models(run: Any, tmp_path: Path) -> None:
    log = tmp_path / "log"
    codes = {checkpoint: code_with(model_of(checkpoint, log)) for checkpoint in "ab"}
    for checkpoint in "ab" * 5:
        assert run(codes[checkpoint]) == checkpoint
    assert log.read_text().count("+") == 4


def test_three_jobs_that_take_turns_leave_two_models_open(run: Any, tmp_path: Path) -> None:
    log = tmp_path / "log"
    for code in [code_with(model_of(checkpoint, log)) for checkpoint in "abc"] * 4:
        run(code)
    assert log.read_text().count("+") - log.read_text().count("-") == 2


def test_versions_that_were_busy_at_once_do_not_all_stay_open(tmp_path: Path) -> None:
    first, second, last = (Version(model_of(checkpoint, tmp_path)) for checkpoint in "abc")
    versions = ResourceVersions()
    versions.note_used([first, second], now=0)
    assert not versions.has_too_many()
    versions.note_used([last], now=1)
    assert versions.has_too_many()
    versions.note_closed(versions.replaced_by({last}, busy=set(), now=1))
    assert not versions.has_too_many()


def test_two_resources_with_equal_code_have_two_instances(run: Any) -> None:
    first: Any = resource(dict)
    second: Any = resource(dict)
    are_same = flow(lambda _, *, a=needs(first), b=needs(second): a is b)
    assert run(FlowCode.of(are_same).packed) is False


def test_a_model_is_closed_with_what_needs_it_once_it_is_idle(tmp_path: Path) -> None:
    old = Version(model_of("a", tmp_path))
    new = Version(model_of("b", tmp_path))
    index = Version(resource(lambda model=needs(old.resource): model))
    unrelated = Version(resource(dict))
    versions = ResourceVersions()
    versions.note_used([old, index, unrelated], now=0)
    assert versions.replaced_by({new}, busy={old}, now=1) == set()
    assert versions.replaced_by({new}, busy=set(), now=1) == {old, index}
