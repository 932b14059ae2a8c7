"""Fingerprints: equal for equal code wherever it is loaded, and different if it has changed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from itertools import count
from operator import itemgetter
from pathlib import Path
from typing import Any

import pytest

from holon_actors import flows
from holon_actors.flows import Flow, flow
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of, module_of
from holon_actors.flows.loading import load_flow

PRICES = '''\
import functools, os, time
from holon_actors.flows import flow
from . import rates, rules
from .rates import FEE

STARTED = time.time(), os.getpid(), __file__
TABLE = {"a": 1}
TABLE["b"] = 2
calls = 0

def logged(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args) + 0
    return wrapper

class Basket:
    def size(self):
        return 11

def unrelated():
    return 99

def rounded(x, digits=4):
    return round(x, digits)

@flow
@logged
def price(x):
    """The price."""
    global calls
    from .late import extra
    calls += 1
    TABLE[x] = STARTED, f"{x:>{FEE}} a" "b", [y for y in {"p", "q"}]
    return rounded(x * rates.tax() + FEE + Basket().size() + extra())
'''
FILES = {
    "__init__.py": "",
    "prices.py": PRICES,
    "rates.py": "FEE = 5\ndef tax():\n    return 1.19\ndef other():\n    return 77\n",
    "late.py": 'def extra():\n    return 13\nif __name__ == "__main__":\n    print("a demo")\n',
    "rules.py": "def registered():\n    return 55\n",
    "unused.py": "def unused():\n    return 66\n",
}

Load = Callable[..., Flow[Any, Any]]


@pytest.fixture
def load(tmp_path: Path) -> Load:
    """Load a new copy of the files, with one text replaced."""
    numbers = count()

    def loaded(old: str = "", new: str = "", parent: str = "") -> Flow[Any, Any]:
        directory = tmp_path / parent / f"shop{next(numbers)}"
        directory.mkdir(parents=True)
        assert any(old in text for text in FILES.values())
        for name, text in FILES.items():
            (directory / name).write_text(text.replace(old, new))
        return load_flow(f"{directory}/prices.py:price")

    return loaded


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("x * rates", "x / rates"),
        ("digits=4", "digits=3"),
        ("return 11", "return 12"),
        ('"a": 1', '"a": 0'),
        ('["b"] = 2', '["b"] = 3'),
        ("+ 0", "+ 1"),
        ("FEE = 5", "FEE = 6"),
        ("1.19", "1.07"),
        ("return 13", "return 14"),
        ("return 99", "return 98"),
        ("return 77", "return 76"),
        ("return 55", "return 54"),
    ],
)
def test_a_change_in_the_file_or_in_its_imports_counts(load: Load, old: str, new: str) -> None:
    assert fingerprint_of(load(old, new)) != fingerprint_of(load())


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("calls = 0", "\n\n# a comment\ncalls = (0)"),
        ("The price.", "Other words."),
        ("return 66", "return 65"),
        ('print("a demo")', 'print("another demo")'),
    ],
)
def test_comments_main_blocks_and_other_files_do_not_count(load: Load, old: str, new: str) -> None:
    assert fingerprint_of(load(old, new)) == fingerprint_of(load())


def test_an_installed_application_agrees_with_its_checkout(load: Load) -> None:
    assert fingerprint_of(load(parent="site-packages")) == fingerprint_of(load())


def test_running_a_flow_does_not_change_its_fingerprint(load: Load) -> None:
    used = load()
    used(1)
    assert fingerprint_of(used) == fingerprint_of(load())


def test_the_loaded_code_counts_and_not_the_file_as_it_is_now(load: Load, tmp_path: Path) -> None:
    edited = load()
    (tmp_path / "shop0/prices.py").write_text("broken(")
    (tmp_path / "shop0/rates.py").unlink()
    assert fingerprint_of(edited) == fingerprint_of(load())


def test_imports_that_refer_to_themselves_end(tmp_path: Path) -> None:
    package = tmp_path / "looped"
    package.mkdir()
    (package / "__init__.py").write_text("if False:\n    from .native import native\n")
    (package / "main.py").write_text(
        "from holon_actors import flow\n@flow\ndef f():\n    from . import native\n    native()\n"
    )
    assert len(fingerprint_of(load_flow(f"{package}/main.py"))) == 12


def adder(amount: int, seen: list[int]) -> Flow[Any, Any]:
    def add(x: int) -> int:
        seen.append(x)
        return x + amount

    return flow(add)


def test_stages_arguments_and_closures_count() -> None:
    one = adder(1, [])
    first = flow(lambda x: x + 1)
    different: list[Any] = [
        *(one, adder(2, []), first, one.retry(1), one.retry(2)),
        *(one.retry(1, retry_on=OSError), one | first, first | one, flow(abs), flow(len)),
        *(flow(one, isolation="process") | first, flow(partial(pow, 2)), flow(partial(pow, 3))),
        *(flows.constant([1]), flows.constant([2]), flow(itemgetter(1)), flow(int)),
    ]
    assert len({fingerprint_of(each) for each in different}) == len(different)
    assert fingerprint_of(one) == fingerprint_of(adder(1, [7]).with_meta(name="other"))


def test_a_function_without_source_counts_by_its_bytecode() -> None:
    def defined(text: str) -> str:
        space: dict[str, Any] = {"__name__": "__main__"}
        exec(f"{text}\ndef f(x):\n    return helper(x)", space)
        return fingerprint_of(flow(space["f"]))

    text = "N = 1\ndef helper(x):\n    return x + N"
    assert defined(text) == defined(f"\n\n{text}")
    assert len({defined(text.replace(*pair)) for pair in (("", ""), ("1", "2"), ("+", "-"))}) == 3


def test_an_object_that_raises_for_every_attribute_has_a_fingerprint() -> None:
    class Proxy:
        def __getattr__(self, name: str) -> Any:
            raise RuntimeError(name)

        def __call__(self) -> None: ...

    proxy = Proxy()
    assert len(fingerprint_of(flow(lambda _: proxy()))) == 12


@pytest.mark.system
def test_a_script_agrees_with_its_file_loaded_elsewhere(tmp_path: Path) -> None:
    text = PRICES.replace("from . import", "import").replace("from .", "from ") + (
        'if __name__ == "__main__":\n'
        "    from holon_actors.flows.fingerprints.fingerprint import *\n"
        "    print(fingerprint_of(price.retry(2)), module_of(price.retry(2)))\n"
    )
    for directory in (tmp_path / "client", tmp_path / "worker"):
        directory.mkdir()
        for name, content in {**FILES, "prices.py": text}.items():
            if name != "__init__.py":
                (directory / name).write_text(content)
    printed = subprocess.check_output(
        [sys.executable, tmp_path / "client/prices.py"],
        env={**os.environ, "PYTHONHASHSEED": "7"},
        text=True,
    )
    served = load_flow(f"{tmp_path}/worker/prices.py:price").retry(2)
    assert printed.split() == [fingerprint_of(served), module_of(served)]
    assert module_of(served) == "prices"
