"""The private names of cloudpickle, threading and multiprocessing that actors' processes use."""

from __future__ import annotations

import multiprocessing.util
import threading
from concurrent.futures import thread
from typing import Any

import cloudpickle
import pytest

from holon_actors import Actor, blocking
from holon_actors.interprocess import known_classes


def test_a_known_class_is_neither_changed_nor_built_again() -> None:
    subclasses = []

    class Base:
        def __init_subclass__(cls) -> None:
            subclasses.append(cls.__name__)

    class Order(Base):
        count = 1

    known_classes.assign_id(Order)
    data = cloudpickle.dumps(Order())
    Order.count = 2
    sent: dict[type, Any] = {}
    assert type(known_classes.loads(data, sent.__setitem__)) is Order
    assert (Order.count, sent[Order]["count"], subclasses) == (2, 1, ["Order"])


@pytest.mark.system
def test_the_error_of_a_process_actor_does_not_reset_its_class() -> None:
    class RefusalError(Exception):
        count = 0

    class Refuser(Actor):
        def receive(self, message: Any, sender: Any) -> None:
            raise RefusalError

    with blocking.ActorSystem() as system:
        refuser = system.spawn(Refuser, dispatcher="process")
        RefusalError.count = 7
        with pytest.raises(RefusalError):
            refuser.ask("please", 30)
    assert RefusalError.count == 7


def test_thread_pools_register_their_end_with_threading() -> None:
    assert thread.ThreadPoolExecutor
    assert vars(threading)["_threading_atexits"]


def test_multiprocessing_can_reset_its_objects_after_a_fork() -> None:
    assert callable(vars(multiprocessing.util)["_run_after_forkers"])
