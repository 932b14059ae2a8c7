from __future__ import annotations

import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors import ActorSystem
from holon_actors.flows import load_flow
from holon_actors.interprocess.module_places import PLACES, portable, with_places

FLOW = """
from holon_actors import flow
from mark import Mark

@flow
def mark() -> Mark:
    return Mark()

longer = mark | flow(lambda found: found.name)
"""


def write(folder: Path) -> str:
    folder.mkdir(parents=True)
    (folder / "main.py").write_text(FLOW)
    (folder / "mark.py").write_text(f"class Mark:\n    name = {folder.parent.name!r}\n")
    return str(folder / "main.py:mark")


def unpickled_elsewhere(data: bytes, before: str = "") -> str:
    code = f"import pickle, sys\n{before}\nfound = pickle.load(sys.stdin.buffer)\nprint(found)"
    done = subprocess.run([sys.executable, "-c", code], input=data, capture_output=True, check=True)
    return done.stdout.decode().strip()


@pytest.mark.system
def test_objects_travel_with_the_places_of_their_modules(tmp_path: Path) -> None:
    mark = load_flow(write(tmp_path / "first/yard"))
    data = pickle.dumps(with_places([mark, mark()]))
    assert "yard.mark.Mark object" in unpickled_elsewhere(data)
    same, value = pickle.loads(data)
    assert same is mark
    assert type(value) is type(mark())


@pytest.mark.system
def test_a_pickled_flow_is_found_where_its_name_is_taken(tmp_path: Path) -> None:
    first, second = write(tmp_path / "first/berth"), write(tmp_path / "second/berth")
    data = pickle.dumps(load_flow(first))
    before = f"from holon_actors import load_flow\nload_flow({second!r})"
    assert unpickled_elsewhere(data, before) == "<flow mark() -> Mark>"
    code = f"{before}\nprint(pickle.loads({data!r})().name, load_flow({second!r})().name)"
    assert unpickled_elsewhere(pickle.dumps(0), code).split() == ["first", "second", "0"]


@pytest.mark.system
async def test_an_actor_of_a_flow_file_gets_its_neighbours_in_a_process(tmp_path: Path) -> None:
    write(tmp_path / "third/dock")
    actor = (
        "from holon_actors import Actor, flow\nfrom mark import Mark\n"
        "class Marker(Actor):\n    def receive(self, message, sender):\n"
        "        return Mark.name + Mark.__module__\n"
        "@flow\ndef marker() -> type:\n    return Marker\n"
    )
    (tmp_path / "third/dock/actor.py").write_text(actor)
    marker = load_flow(str(tmp_path / "third/dock/actor.py"))()
    async with ActorSystem("one", ask_timeout=30.0) as system:
        ref = system.spawn(marker, dispatcher="process")
        assert await ref.ask("?", timeout=30) == "thirddock.mark"


def test_other_modules_need_no_place() -> None:
    assert type(portable("json", "dumps")[0]) is str
    before = dict(PLACES)
    PLACES.clear()
    try:
        assert with_places(3) == 3
    finally:
        PLACES.update(before)


POOL = """
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from holon_actors import flow
from mark import Mark

def name(times):
    return Mark.name * times

def in_another(function, times):
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        return pool.submit(function, times).result()

@flow
def names(times):
    return in_another(name, times) + in_another(in_another_again, times)

def in_another_again(times):
    return in_another(name, times)
"""


@pytest.mark.slow
def test_processes_of_a_flow_find_its_functions(tmp_path: Path) -> None:
    write(tmp_path / "pier/slipway")
    (tmp_path / "pier/slipway/pool.py").write_text(POOL)
    assert load_flow(str(tmp_path / "pier/slipway/pool.py"))(2) == "pier" * 4
