"""An idempotency key stands for the request that the client has sent."""

import time

import pytest

from holon_actors import flow
from holon_actors.integrations.http import Response
from holon_actors.serving import MemoryStore
from tests.integrations.http.kit import in_process

KEY = {"Idempotency-Key": "k", "Prefer": "wait=30"}


async def test_a_key_follows_redirects_and_still_protects_the_post():
    orders = []

    async def place(item: str):
        orders.append(item)
        return Response.redirect("/latest")

    routes = {
        "POST /orders": place,
        "GET /latest": lambda: Response.redirect("/orders"),
        "GET /orders": lambda: orders,
    }
    async with in_process(routes) as http:
        for _ in range(2):
            response = await http.post("/orders", json="tea", headers=KEY, follow_redirects=True)
            assert response.json() == ["tea"]
        assert (await http.post("/orders", json="jam", headers=KEY)).status_code == 422


async def pay_at(version, path, body, **options):
    async def pay(note: str = f"default of {version}") -> str:
        return f"paid in {version}"

    served = flow(pay, version=version, durable="store" in options)
    async with in_process([served], **options) as http:
        return await http.post(path, json=body, headers=KEY)


@pytest.mark.parametrize("body", ["rent", None])
@pytest.mark.parametrize(("old", "new"), [("1", "2"), (None, "1"), ("1", None)])
async def test_a_retry_after_a_deploy_gets_the_first_response(old, new, body):
    keys = MemoryStore(time.monotonic)
    await pay_at(old, "/pay", body, idempotency_store=keys)

    retry = await pay_at(new, "/pay", body, idempotency_store=keys)
    other = await pay_at(new, "/pay", "food", idempotency_store=keys)

    assert retry.json() == f"paid in {old}"
    assert other.status_code == 422


async def test_a_request_that_names_another_version_is_another_request():
    keys = MemoryStore(time.monotonic)
    await pay_at("1", "/pay@1", "rent", idempotency_store=keys)

    assert (await pay_at("2", "/pay@2", "rent", idempotency_store=keys)).status_code == 422


@pytest.mark.system
@pytest.mark.slow
async def test_a_retry_after_a_deploy_finds_its_job(tmp_path):
    await pay_at("1", "/pay", "rent", store=tmp_path / "jobs.db")

    assert (await pay_at("2", "/pay", "rent", store=tmp_path / "jobs.db")).json() == "paid in 1"
