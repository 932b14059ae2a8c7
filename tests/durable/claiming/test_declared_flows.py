"""A worker runs the flows that it was given, with their own settings."""

import asyncio
import logging
import sys
from types import ModuleType

import pytest

from holon_actors import current_call, flow, flows
from holon_actors.cli.servers.durable_file import DurableFile, load_durable
from holon_actors.durable import DurableEngine, Schedule
from holon_actors.durable.inspection import check_jobs
from holon_actors.persistence.rows import keys, pack
from holon_actors.storage.store import ABSENT, Write
from holon_actors.util.flow_warnings import warn_once
from tests.durable.kit import simulated


async def start_importer(world, imported, *own_flows):
    """Start a worker whose file only imports a flow."""

    async def start(system):
        file = DurableFile([*own_flows], [], [], imported=[imported])
        await file.engine(store=world.sim.store(), system=system).start()

    world.sim.node("importer", start=start)
    await asyncio.sleep(5)


@simulated
async def test_a_worker_runs_an_imported_flow_that_no_engine_has_declared(world):
    await start_importer(world, world.step("bill"))
    assert await world.client.execute("bill", 3) == 3


@pytest.mark.parametrize("importer_starts", ["before", "after"])
@pytest.mark.parametrize("ending", ["shutdown", "crash"])
@simulated
async def test_a_job_waits_for_the_worker_that_has_declared_it(world, ending, importer_starts):
    declared = world.step("bill", lambda _: "by its worker")
    imported = world.step("bill", lambda _: "by the importer")
    node = await world.start(declared)
    if importer_starts == "before":
        await start_importer(world, imported)
    if ending == "crash":
        world.sim.crash(node)
    else:
        await world.stop(node)
    job = await world.client.submit("bill", 3)
    if importer_starts == "after":
        await start_importer(world, imported)

    await asyncio.sleep(40)
    assert "has declared it before" in (await world.client.describe(job.id)).reason
    await world.start(declared)
    assert await job == "by its worker"


@simulated
async def test_a_child_job_waits_for_that_worker_too(world):
    declared = world.step("bill", lambda _: "by its worker")
    imported = world.step("bill", lambda _: "by the importer")
    await world.stop(await world.start(declared))
    await start_importer(world, imported, flow(flows.child(imported), name="order"))
    job = await world.client.submit("order", 3)
    await asyncio.sleep(90)
    await world.start(declared)
    assert await job == "by its worker"


@simulated
async def test_a_declaration_ends_with_the_retention(world):
    bill = world.step("bill")
    node = await world.start(bill, retention="60s")
    await start_importer(world, bill)
    await world.stop(node)
    job = await world.client.submit("bill", 3)
    await asyncio.sleep(55)
    assert await world.status(job) == "queued"
    async with asyncio.timeout(30):
        assert await job == 3


@simulated
async def test_the_stored_row_of_a_single_flow_is_a_declaration(world):
    await world.client.count()
    connection = world.client._jobs.connection
    key = keys.DECLARED_FLOWS + keys.text("bill")
    row = pack("bill", connection.now() + 60)
    await connection.write(Write(key, ABSENT, connection.new_row_version(), row))
    await start_importer(world, world.step("bill"))
    job = await world.client.submit("bill", 3)
    await asyncio.sleep(40)
    assert await world.status(job) == "queued"
    assert await asyncio.wait_for(job, 60) == 3


async def start_worker(world, own_flows, imported=(), target="app.py", **settings):
    name = f"worker-{len(world.engines)}"

    async def start(system):
        file = DurableFile(own_flows, [], [], imported=imported, sources=[target])
        world.engines[name] = file.engine(store=world.sim.store(), system=system, **settings)
        await world.engines[name].start()

    world.sim.node(name, start=start)
    await asyncio.sleep(2)
    return name


@pytest.mark.parametrize("deploy", ["restart", "rolling", "crash"])
@simulated
async def test_a_worker_runs_a_flow_that_its_predecessor_has_declared(world, deploy):
    order, bill = world.step("order"), world.step("bill")
    predecessor = await start_worker(world, [order, bill])
    if deploy == "restart":
        await world.stop(predecessor)
    elif deploy == "crash":
        world.sim.crash(predecessor)
    worker = await start_worker(world, [order], [bill])
    if deploy == "rolling":
        await world.stop(predecessor)
    assert await asyncio.wait_for(world.client.execute("bill", 1), 60) == 1

    await world.stop(worker)
    await start_worker(world, [order], [bill])
    assert await asyncio.wait_for(world.client.execute("bill", 2), 60) == 2


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("difference", ["target", "labels", "flows", "script"])
@simulated
async def test_a_worker_waits_for_any_other_engine_and_logs_that_once(world, difference, caplog):
    order, bill = world.step("order"), world.step("bill")
    logging.getLogger("holon_actors.durable").filters.clear()  # A simulation drops all records.
    others = {
        "target": lambda: start_worker(world, [order, bill], target="billing.py"),
        "labels": lambda: start_worker(world, [order, bill], labels=["vault"]),
        "flows": lambda: start_worker(world, [bill]),
        "script": lambda: world.start(order, bill),
    }
    await world.stop(await others[difference]())
    await world.stop(await start_worker(world, [order, bill]))  # A predecessor does not hide it.
    await start_worker(world, [order], [bill])
    job = await world.client.submit("bill", 1)
    for _ in range(20):  # A simulation skips the checks of an idle engine.
        await world.client.execute("order", 1)
        await asyncio.sleep(1)
    assert await world.status(job) == "queued"
    assert caplog.text.count("if its file lists it in `holon_jobs`") == 1


@flow
async def fetch(page: int) -> int:
    if current_call().attempt == 1:
        raise ConnectionError
    return page


fetch_patiently = flow(fetch, retries=1)
fetch_on_gpu = fetch.with_meta(requires="gpu")
fetch_described = fetch.with_meta(description="The same settings.")


@pytest.mark.parametrize("given", [fetch, fetch_patiently])
@simulated
async def test_a_variant_runs_with_its_own_settings(world, given):
    await world.start(given)
    assert await world.client.execute(fetch_patiently, 1) == 1
    needs_gpu = await world.client.submit(fetch_on_gpu, 1)
    await asyncio.sleep(5)
    assert await world.status(needs_gpu) == "queued"


@simulated
async def test_a_variant_has_its_settings_as_a_child_and_in_a_schedule(world):
    @flow(durable=True)
    async def crawl(page: int) -> int:
        return await flows.child(fetch_patiently)(page)

    schedule = Schedule(fetch_patiently, every="10s", input=1)
    await world.start(fetch, crawl, schedules=[schedule])
    assert await world.client.execute(crawl, 1) == 1
    await asyncio.sleep(25)
    assert await world.client.count(flow=fetch_patiently, status="done") >= 2


@simulated
async def test_a_copy_with_the_same_settings_keeps_the_name(world):
    job = await world.client.submit(fetch_described, 1)
    assert (await world.client.describe(job.id)).info.flow == "fetch"


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("decorator", ["@flow", "@flow(name='pages.render')"])
def test_a_worker_has_a_flow_and_its_variant_under_different_names(decorator, tmp_path):
    file = tmp_path / "pages.py"
    file.write_text(
        f"from holon_actors import flow\n{decorator}\ndef render(page): return page\n"
        "alone = render.with_meta(isolation='process')\n"
    )
    isolations = {job.meta.name: job.meta.isolation for job in load_durable(str(file)).flows}
    assert isolations.pop("alone") == "process"
    assert [*isolations.values()] == ["auto"]


@pytest.mark.parametrize("is_in_a_file", [False, True])
async def test_a_variant_that_no_worker_can_know_is_reported(is_in_a_file, caplog, monkeypatch):
    warn_once.cache_clear()
    variant = fetch.with_meta(max_concurrency=1)
    if is_in_a_file:
        monkeypatch.setitem(sys.modules, "a_worker", ModuleType("a_worker"))
        sys.modules["a_worker"].fetch = variant
    async with DurableEngine(":memory:") as client:
        await client.submit(variant, 1)
    assert ("give this variant its own name" in caplog.text) != is_in_a_file


async def test_an_engine_logs_the_id_by_which_others_name_it(caplog):
    caplog.set_level(logging.INFO, "holon_actors.durable")
    async with DurableEngine(":memory:", [fetch]) as engine:
        assert f"engine {engine._runner.fleet.engine_id} has started" in caplog.text


@simulated
async def test_a_flow_and_its_variant_are_children_of_one_job(world):
    @flow(durable=True)
    async def crawl(page: int) -> int:
        try:
            return await flows.child(fetch)(page)
        except ConnectionError:
            return await flows.child(fetch_patiently)(page)

    await world.start(crawl)
    assert await world.client.execute(crawl, 1) == 1


@simulated
async def test_a_variant_waits_for_the_worker_that_has_declared_its_original(world):
    await world.stop(await world.start(fetch))
    await start_importer(world, fetch)
    job = await world.client.submit(fetch_patiently, 1)
    await asyncio.sleep(20)
    assert await world.status(job) == "queued"
    await world.start(fetch)
    assert await job == 1


@pytest.mark.parametrize("use", ["child", "schedule"])
@simulated
async def test_the_job_of_a_variant_from_an_earlier_release_still_runs(world, use):
    job = await world.client.submit("fetch", 1)
    if use == "child":
        await world.start(flow(flows.child(fetch_patiently), name="crawl"))
    else:
        await world.start(schedules=[Schedule(fetch_patiently, every="1h", input=1)])
    with pytest.raises(ConnectionError):
        await asyncio.wait_for(job, 20)


@pytest.mark.parametrize("variant", [fetch_patiently, fetch_on_gpu])
async def test_a_check_knows_the_variants_of_its_flows(variant, tmp_path):
    async with DurableEngine(tmp_path / "jobs.db") as client:
        await client.submit(variant, 1)
    report = await check_jobs(tmp_path / "jobs.db", [fetch])
    assert (report.checked, report.problems) == (1, [])
