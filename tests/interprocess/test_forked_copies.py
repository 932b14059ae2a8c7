"""A forked child has identities and random numbers of its own."""

from __future__ import annotations

import pickle
import random
import secrets
import subprocess
import sys

import numpy as np
import pytest

from holon_actors.interprocess import context_parts

PROGRAM = """
import os, random
from holon_actors import Engine
from holon_actors.distributed import Worker
from holon_actors.flows.pickled_names import new_token
from holon_actors.integrations.redis import RedisLock

lock = RedisLock(url="redis://127.0.0.1:1", name="report")
engine, seeded = Engine(), Engine(rng=random.Random(7))
worker = Worker(flows=[abs], bind="tcp://127.0.0.1:0")
if os.fork():
    os.wait()
print(worker.name, lock._owner, engine._rng.random(), new_token()[1], seeded._rng.random())
"""


@pytest.mark.system
def test_a_forked_child_shares_only_what_the_user_has_seeded() -> None:
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True)
    child, parent = (line.split() for line in output.splitlines())
    assert [a == b for a, b in zip(child, parent, strict=True)] == [False] * 4 + [True]


def copied(value):
    return pickle.loads(context_parts.code_dumps(value))


def test_a_copy_of_a_global_or_stateless_generator_gives_other_numbers() -> None:
    assert copied(secrets.randbits)(128) != copied(secrets.randbits)(128)
    assert copied(random.random)() != copied(random.random)()


def test_a_generator_of_the_user_is_copied_with_its_state_and_in_silence(caplog) -> None:
    seeded = random.Random(1)
    (for_one_task,) = np.random.default_rng(1).spawn(1)
    assert copied(seeded).random() == seeded.random()
    assert copied(for_one_task).random() == for_one_task.random()
    assert not caplog.messages
