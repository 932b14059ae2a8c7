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
from holon_actors.flows._naming import new_token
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


def test_a_copied_generator_is_logged_unless_it_has_no_state_or_is_global(caplog) -> None:
    def copied(value):
        return pickle.loads(context_parts.code_dumps(value))

    context_parts._warn_of_copy.cache_clear()
    assert copied(secrets.randbits)(128) != copied(secrets.randbits)(128)
    assert copied(random.random)() != copied(random.random)()
    assert not caplog.messages
    seeded = random.Random(1)
    assert copied(seeded).random() == seeded.random()
    assert "each copy gives the same numbers" in caplog.text


def test_a_copied_seed_sequence_is_logged_unless_it_is_a_child(caplog) -> None:
    context_parts._warn_of_copy.cache_clear()
    root = np.random.SeedSequence()
    context_parts.code_dumps(root.spawn(2))
    assert not caplog.messages
    context_parts.code_dumps(root)
    assert "each copy gives the same numbers" in caplog.text
