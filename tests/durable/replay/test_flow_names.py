"""Different flows with one name, and equal flows that are built several times."""

import asyncio
import runpy
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from functools import partial, wraps

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine, JobPaused, Schedule
from holon_actors.durable.replay import Registry
from holon_actors.durable.replay.same_flows import is_same_flow
from holon_actors.persistence.rows import Peers, keys
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.testing import TestEngine
from tests.durable.kit import durable, simulated

CONFLICT = "two different flows have the name 'scale'"


@pytest.fixture(autouse=True)
def _as_in_production(monkeypatch):
    """A simulation would allow stand-ins, on which the tests of examples/search rely."""
    monkeypatch.setattr("holon_actors.durable.replay.registry.is_simulated", lambda loop: False)


def scaling(factor, **options):
    async def scale(x: int) -> int:
        return x * factor

    return flow(scale, **options)


async def double(x: int) -> int:
    return 2 * x


@dataclass
class Scaler:
    factor: int

    def scale(self, x):
        return x * self.factor


def by_default(factor):
    return flow(lambda x, factor=factor: x * factor)


def by_decorator(factor):
    @wraps(double)
    async def wrapper(x):
        return factor * await double(x)

    return flow(wrapper)


def by_class(factor):
    class Scale:
        def __call__(self, x):
            return x * factor

    return flow(Scale())


def by_recursion(factor):
    def scale(x):
        return factor + scale(x - 1) if x else 0

    return flow(scale)


@pytest.mark.parametrize(
    "build",
    [
        scaling,
        by_default,
        by_decorator,
        by_class,
        by_recursion,
        lambda n: scaling({"rates": [n, {n}, float("nan"), datetime(2026, 1, n)]}),
        lambda n: flow(Scaler(n).scale),
        lambda n: flow(partial(pow, n)),
        lambda n: flow(double) | scaling(n, max_concurrency=1),
        lambda n: flows.timeout(double, n),
        lambda n: flows.retry(flows.memoize(scaling(n))).map(),
        lambda n: flow((lambda x: x + 1) if n == 2 else (lambda x: x - 1)),
    ],
)
def test_flows_are_the_same_if_their_code_and_their_values_are(build):
    assert is_same_flow(build(2), build(2))
    assert not is_same_flow(build(2), build(3))


def test_an_object_that_hides_its_state_equals_only_itself():
    lock = threading.Lock()
    assert is_same_flow(scaling(lock), scaling(lock))
    assert not is_same_flow(scaling(lock), scaling(threading.Lock()))


MODULE = """
from holon_actors import flow, needs, resource

@resource
def rate(): return 2

class Unit: pass

@flow
def plain(x): return x + {added}

def make(unit):
    def nested(x, rate=needs(rate)): return plain(x), unit
    return flow(nested)

composed = flow(plain | make(Unit()), name="composed")
"""


def test_a_module_that_is_loaded_again_has_the_same_flows(tmp_path):
    def load(name, added):
        (tmp_path / name).write_text("\n" * added + MODULE.format(added=added))
        return runpy.run_path(str(tmp_path / name))

    first, again, other = load("a.py", 1), load("a.py", 2), load("b.py", 2)
    for name in ("plain", "composed"):
        assert is_same_flow(first[name], again[name])
        assert not is_same_flow(again[name], other[name])


@pytest.mark.slow
@simulated
async def test_a_job_may_build_its_children_for_each_call(world):
    @durable
    async def job(x):
        for _ in range(2):
            x = await flows.child(double)(x)
            x = await flows.child(scaling(3))(x)
            x = await flows.child(flow(flow(double) | scaling(5), name="both"))(x)
        return x

    await world.start(job, double)
    assert [await world.client.execute("job", x) for x in (1, 2)] == [3600, 7200]


@pytest.mark.slow
@pytest.mark.parametrize("known_as", ["child", "registered", "scheduled"])
@simulated
async def test_a_child_with_the_name_of_another_flow_fails_its_parent(world, known_as):
    @durable
    async def job(x):
        return [await flows.child(scaling(factor))(x) for factor in (2, 3)]

    registered = [scaling(2)] if known_as == "registered" else []
    schedules = [Schedule(scaling(2), every="1d", input=1)] if known_as == "scheduled" else []
    await world.start(job, *registered, schedules=schedules)
    with pytest.raises(ConfigError, match=CONFLICT):
        await world.client.execute("job", 1)
    assert len(await world.client.jobs(flow="scale")) == 1


@simulated
async def test_a_parent_can_be_resumed_once_its_children_have_names_of_their_own(world):
    def version(name):
        return flow(flows.child(scaling(2)) | flows.child(scaling(3, name=name)), name="job")

    node = await world.start(version("scale"))
    job = await world.client.submit("job", 1)
    await world.until(job, "failed")
    await world.replace(node, version("triple"))
    assert await (await world.client.resume(job.id, force=True)) == 6


@simulated
async def test_each_version_of_an_unregistered_child_runs_its_own_code(world):
    old, new = scaling(2, version="1"), scaling(3, version="2")
    await world.start(flow(flows.child(old) | flows.child(new), name="job"))
    assert await world.client.execute("job", 1) == 6


@simulated
async def test_an_engine_rejects_a_flow_with_the_name_of_one_that_it_has(world):
    engine = world.engines[await world.start(scaling(2))]
    for other in (scaling(3), scaling(3).body.function):
        with pytest.raises(ConfigError, match=CONFLICT):
            await engine.submit(other, 1)
    assert await engine.execute(scaling(2), 1) == 2


async def test_in_a_test_a_registered_flow_stands_in_for_one_that_is_defined_elsewhere():
    real, stand_in = scaling(2), flow(lambda x: -x, name="scale")
    job = flow(flows.child(real) | flows.identity, name="job")
    both = flow(flows.child(real) | flows.child(stand_in), name="both")
    async with TestEngine([job, both, stand_in]) as engine:
        assert [await engine.execute(each, 1) for each in (real, job)] == [-1, -1]
        with pytest.raises(ConfigError, match=CONFLICT):
            await engine.execute(both, 1)


@simulated
async def test_outside_of_tests_no_flow_stands_in_for_another(world):
    real = scaling(2)
    parent = flow(flows.child(real) | flows.identity, name="parent")

    @durable
    async def job(x):
        await flows.submit(real, x)

    engine = world.engines[await world.start(job, parent, world.step("scale"))]
    for each in (real, parent, job):
        with pytest.raises(ConfigError, match=CONFLICT):
            await engine.execute(each, 1)
    with pytest.raises(ConfigError, match=CONFLICT):
        await engine.put_schedule(Schedule(real, every="1d", input=1))
    assert not world.ran


@simulated
async def test_an_engine_may_add_retries_to_the_flow_that_is_submitted(world):
    step = world.step("step", failures=1)
    engine = world.engines[await world.start(flow(flows.retry(step), name="step"))]
    assert await engine.execute(step, 1) == 1


EXPORT = "from holon_actors import flow\n@flow\nasync def export(x): return {!r}"


@pytest.fixture
def exports(tmp_path, monkeypatch):
    """The flows named `export` of two modules, which are not in `sys.modules`."""
    monkeypatch.syspath_prepend(tmp_path)
    found = {}
    for module in ("users", "invoices"):
        (tmp_path / f"{module}.py").write_text(EXPORT.format(module))
        found[module] = runpy.run_path(str(tmp_path / f"{module}.py"), run_name=module)["export"]
    return found


@pytest.mark.parametrize("wanted", ["invoices", "users"])
@simulated
async def test_a_job_of_another_modules_flow_waits_for_that_or_for_force(world, exports, wanted):
    await world.start(exports["users"])
    with pytest.raises(JobPaused, match="'export' of the module 'invoices'"):
        await world.client.execute(exports["invoices"], 1, id="job")
    if wanted == "users":
        await world.client.resume("job", force=True)
    else:
        await world.start(exports["invoices"])
    await asyncio.sleep(10)
    assert await world.client.job("job") == wanted


WAITING = """
from holon_actors import flow, flows

@flow(durable=True, version={!r})
async def export(x):
    await flows.wait_for_event("first")
    await flows.wait_for_event("second")
    return __name__
"""


@pytest.fixture
def waiting(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)

    def load(module, version):
        (tmp_path / f"{module}.py").write_text(WAITING.format(version) + f"    {module!r}")
        return runpy.run_path(str(tmp_path / f"{module}.py"), run_name=module)["export"]

    modules = [("invoices", None), ("users", None), ("users", "2"), ("invoices_v2", "2")]
    return {each: load(*each) for each in modules}


@pytest.mark.slow
@pytest.mark.parametrize("version", [None, "2"])
@simulated
async def test_a_started_job_needs_force_once_to_move_to_another_modules_flow(
    world, waiting, version
):
    invoices, users = waiting["invoices", None], waiting["users", version]
    node = await world.start(invoices)
    job = await world.client.submit(invoices, 1)
    await world.until(job, "waiting")
    node = await world.replace(node, users)
    await world.client.send_event(job.id, "first", None)
    await world.until(job, "paused")
    await world.client.resume(job.id, force=True)
    await world.until(job, "waiting")
    await world.replace(node, users)
    await world.client.send_event(job.id, "second", None)
    assert await world.client.job(job.id) == "users"


@pytest.mark.slow
@simulated
async def test_a_job_moves_to_the_next_version_in_a_module_named_after_it(world, waiting):
    node = await world.start(waiting["invoices", None])
    job = await world.client.submit(waiting["invoices", None], 1)
    for name in ("first", "second"):
        await world.until(job, "waiting")
        node = await world.replace(node, waiting["invoices_v2", "2"])
        await world.client.send_event(job.id, name, None)
    assert await job == "invoices_v2"


@pytest.mark.parametrize("left", ["", "from users import export", EXPORT.format("users")])
async def test_a_job_runs_a_flow_that_has_moved_to_another_module(exports, tmp_path, left):
    store = MemoryStore(time.time)
    await DurableEngine(store).submit(exports["invoices"], 1, id="job")
    (tmp_path / "invoices.py").write_text(left)
    async with DurableEngine(store, [exports["users"]]) as engine:
        assert await engine.job("job") == "users"


def traced(inner):
    function = inner.body.wrapped_function

    @wraps(function)
    async def call(x):
        return await function(x)

    return call


@pytest.mark.parametrize(
    "wrap",
    [
        traced,
        lambda inner: flows.fallback(inner, lambda _: "none"),
        lambda inner: flows.validate(lambda x: x, "zero") | flows.retry(inner) | flows.tap(str),
    ],
)
@simulated
async def test_an_engine_may_wrap_the_flow_that_is_submitted(world, exports, wrap):
    engine = world.engines[await world.start(flow(wrap(exports["users"]), name="export"))]
    for each in (engine, world.client):
        assert await each.execute(exports["users"], 1) == "users"
        with pytest.raises((ConfigError, JobPaused), match="'export'"):
            await each.execute(exports["invoices"], 1)


@pytest.mark.parametrize("body", ["...", "'On workers.'; raise NotImplementedError('export')"])
async def test_a_stub_submits_the_flow_of_its_name(exports, tmp_path, body):
    (tmp_path / "stubs.py").write_text(EXPORT.replace("return {!r}", body))
    stub = runpy.run_path(str(tmp_path / "stubs.py"), run_name="stubs")["export"]
    store = MemoryStore(time.time)
    async with DurableEngine(store, [exports["users"]]) as engine, DurableEngine(store) as client:
        assert [await each.execute(stub, 1) for each in (engine, client)] == ["users"] * 2


@simulated
async def test_a_stored_schedule_does_not_run_another_modules_flow(world, exports):
    await world.start(exports["users"])
    await world.client.put_schedule(Schedule(exports["invoices"], every="10s", input=1))
    await asyncio.sleep(15)
    assert {job.status for job in await world.client.jobs()} == {"paused"}


def test_schedules_cannot_have_different_flows_of_one_name():
    first, second = (Schedule(scaling(n), every="1d", name=str(n), input=1) for n in (2, 3))
    with pytest.raises(ConfigError, match="'scale'"):
        DurableEngine(":memory:", schedules=[first, second])
    with pytest.raises(ConfigError, match="'scale'"):
        DurableEngine(":memory:", flows=[first.flow], schedules=[second])


def test_a_name_that_several_served_flows_have_stands_for_none_of_them():
    registry, any_version = Registry(), keys.version(None, is_any=True)
    found = []
    for name, factor in [("double", 2), ("twice", 2), ("triple", 3), ("again", 2)]:
        served = scaling(factor)
        registry.add(name, served)
        registry.add_alias(served)
        found.append(registry.flow_for("scale", any_version, Peers()) is not None)
    assert found == [True, True, False, False]
