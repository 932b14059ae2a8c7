from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from holon_actors.runtime.engine_state import ExecutorPool
from tests.support.soak import runs


def test_a_grant_goes_to_the_executor_that_used_its_isolation_last() -> None:
    executor_pool: ExecutorPool[str, str] = ExecutorPool()
    for name in ("a", "b"):
        executor_pool.join(name)
    assert executor_pool.assign("process", "1") == "b"
    assert executor_pool.assign("thread", "2") == "a"
    assert executor_pool.assign("loop", "3") is None
    executor_pool.finished("b", "1")
    executor_pool.finished("a", "2")
    assert executor_pool.assign("process", "4") == "b"
    assert executor_pool.assign("process", "5") == "a"


def test_a_new_executor_is_preferred_to_one_with_another_isolation() -> None:
    executor_pool: ExecutorPool[str, str] = ExecutorPool()
    executor_pool.join("warm")
    executor_pool.assign("process", "1")
    executor_pool.finished("warm", "1")
    executor_pool.join("fresh")
    assert executor_pool.assign("thread", "2") == "fresh"


def test_only_idle_executors_are_surplus() -> None:
    executor_pool: ExecutorPool[str, str] = ExecutorPool()
    for name in ("a", "b", "c"):
        executor_pool.join(name)
    assert executor_pool.surplus(3) is None
    executor_pool.assign("loop", "1")
    busy = next(iter(executor_pool.assigned))
    assert executor_pool.surplus(1) != busy
    assert executor_pool.surplus(1) != busy
    assert executor_pool.surplus(1) is None
    assert list(executor_pool.members) == [busy]


def test_a_removed_executor_returns_its_grant_once() -> None:
    executor_pool: ExecutorPool[str, str] = ExecutorPool()
    executor_pool.join("a")
    executor_pool.assign("loop", "1")
    assert executor_pool.leave("a") == "1"
    assert executor_pool.leave("a") is None
    assert not executor_pool.finished("a", "1")


@settings(max_examples=runs(100, quick=20))
@given(st.data())
def test_an_executor_has_one_grant_at_a_time(data: st.DataObject) -> None:
    executor_pool: ExecutorPool[int, int] = ExecutorPool()
    assigned: dict[int, int] = {}
    for step in range(data.draw(st.integers(0, 60))):
        executor = data.draw(st.integers(0, 3))
        match data.draw(st.sampled_from(["join", "leave", "assign", "finish"])):
            case "join":
                executor_pool.join(executor)
                assigned.pop(executor, None)
            case "leave":
                assert executor_pool.leave(executor) == assigned.pop(executor, None)
            case "assign":
                kind = data.draw(st.sampled_from(["loop", "thread"]))
                chosen = executor_pool.assign(kind, step)
                idle = set(executor_pool.members) - set(assigned)
                assert (chosen is None) == (not idle)
                if chosen is not None:
                    assert chosen in idle
                    assigned[chosen] = step
            case "finish" if executor in assigned:
                assert executor_pool.finished(executor, assigned.pop(executor))
        assert executor_pool.assigned == assigned
        assert executor_pool.idle_count == len(executor_pool.members) - len(assigned)
