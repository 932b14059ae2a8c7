"""The admin's pages for jobs, through Django's test client and a browser."""

import asyncio
import html
import re
from pathlib import Path
from urllib.parse import urljoin

import httpx
import pytest
from accounts.tasks import Account, greet, reject, sync
from django.contrib.admin.models import LogEntry
from django.contrib.auth.models import Permission, User
from django.core.management import call_command
from django.db import connection
from django.test import Client

from holon_actors import blocking, durable
from holon_actors.integrations.django import jobs
from tests.durable.kit import CountingStore
from tests.durable.outage import Shop, until_count
from tests.viz.dashboard.browser import opened

LIST = "/admin/holon/job/"
MARKUP = "\"'><img src=x>"


@pytest.fixture(autouse=True)
def store(monkeypatch, transactional_db):
    store = CountingStore()
    monkeypatch.setattr(jobs.__class__, "_engine", durable.DurableEngine(store))
    return store


@pytest.fixture
def finished(store):
    with blocking.DurableEngine(store, [sync, reject]) as engine:
        engine.execute(sync, Account("lovelace", "SECRET"), id="done")
        with pytest.raises(ValueError, match="img"):
            engine.execute(reject, MARKUP, id="failed", key=MARKUP, tags=[MARKUP])


def listed(client, **query):
    return [job["id"] for job in client.get(LIST, query).context["jobs"]]


def test_filters_select_jobs(admin_client, finished):
    jobs.submit("report", id="both", key="k", tags=["t"])
    jobs.submit("report", id="keyed", key="k")
    assert listed(admin_client, status="failed") == ["failed"]
    assert listed(admin_client, flow="sync") == listed(admin_client, q="do") == ["done"]
    assert listed(admin_client, key="k") == ["keyed", "both"]
    assert listed(admin_client, tag="t") == listed(admin_client, key="k", tag="t") == ["both"]


def test_filters_select_jobs_by_error_retry_and_end(admin_client, finished, store):
    with blocking.DurableEngine(store, Shop().flows) as engine:
        engine.submit("refund", 1, id="retrying")
        engine._loop.run(until_count(engine._engine, 1, retrying=True))
    assert listed(admin_client, error="valueerror") == ["failed"]
    assert (
        listed(admin_client, error="503") == listed(admin_client, retrying="true") == ["retrying"]
    )
    assert listed(admin_client, finished_since="2020-01-01T00:00", error="") == ["failed", "done"]
    assert listed(admin_client, finished_until="2020-01-01T00:00") == []
    assert re.search("(?s)retry at .*HTTP 503", admin_client.get(LIST).content.decode())
    assert admin_client.get(LIST, {"finished_since": "soon"}).status_code == 400


@pytest.mark.parametrize("root", ["", "/shop"])
def test_the_manuals_asgi_file_admits_only_users_with_the_permission(admin_client, client, root):
    page = (Path(__file__).parents[4] / "docs" / "dashboard.md").read_text()
    code = re.search(r"(?s)from io import BytesIO.*?(?=```)", page)[0]
    names = {}
    exec(code.replace("postgresql:///shop", ":memory:"), names)

    async def get(page="/control", **cookies):
        transport = httpx.ASGITransport(names["application"], root_path=root)
        async with httpx.AsyncClient(transport=transport, cookies=cookies) as client:
            return await client.get(
                f"http://testserver{root}/ops/jobs{page}", follow_redirects=True
            )

    assert asyncio.run(get()).status_code == 403
    assert asyncio.run(get(sessionid=admin_client.cookies["sessionid"].value)).json()["allowed"]

    reader = User.objects.create(username="reader")
    reader.user_permissions.add(Permission.objects.get(codename="view_job"))
    client.force_login(reader)
    session = client.cookies["sessionid"].value
    assert asyncio.run(get("", sessionid=session)).status_code == 200
    assert not asyncio.run(get(sessionid=session)).json()["allowed"]


def test_pages_have_each_job_once(admin_client):
    ids = [jobs.submit("report").id for _ in range(60)]
    after = admin_client.get(LIST).context["next"]
    assert listed(admin_client) + listed(admin_client, after=after) == ids[::-1]


def test_the_rows_that_a_list_reads_do_not_depend_on_the_number_of_jobs(admin_client, store):
    def rows_read_with_more(count):
        jobs.submit_many("report", range(count), key="k")
        jobs.submit_many("report", range(count), tags=["t"])
        store.rows_read = 0
        for query in ("", "status=queued", "flow=report", "key=k", "tag=t", "key=k&tag=t"):
            assert admin_client.get(f"{LIST}?{query}").status_code == 200
        return store.rows_read

    assert rows_read_with_more(410) == rows_read_with_more(800) > 0


def test_permissions_guard_pages_values_and_actions(client, finished):
    user = User.objects.create(username="staff", is_staff=True)
    client.force_login(user)
    for page in ("", "done/change/", "done/history/"):
        assert client.get(LIST + page).status_code == 403
    user.user_permissions.add(Permission.objects.get(codename="view_job"))
    page = client.get(f"{LIST}done/change/").text
    assert "sync" in page
    assert "lovelace" not in page
    assert client.post(f"{LIST}failed/change/", {"action": "resume"}).status_code == 403
    user.user_permissions.add(Permission.objects.get(codename="change_job"))
    assert client.get(f"{LIST}done/change/").text.count("lovelace") == 2
    forger = Client(enforce_csrf_checks=True)
    forger.force_login(user)
    assert forger.post(f"{LIST}failed/change/", {"action": "resume"}).status_code == 403


def test_secrets_are_hidden_even_before_a_worker_has_started(admin_client, finished):
    account = {"user": "ada", "token": "SECRET"}
    given = {"sync": account, "unknown": account, "log_in": "SECRET"}
    for job_id in ["done", *(jobs.submit(*each).id for each in given.items())]:
        page = admin_client.get(f"{LIST}{job_id}/change/").text
        assert "Input" in page
        assert "SECRET" not in page


def test_the_arguments_of_a_task_are_shown(admin_client):
    assert "hopper" in admin_client.get(f"{LIST}{greet.enqueue('hopper').id}/change/").text


def test_only_changes_are_logged(admin_client, finished):
    form = {"action": "resume", "_selected_action": ["done", "gone", "failed"]}
    page = admin_client.post(LIST, form, follow=True).text
    assert "Cannot resume job done" in page
    assert "Resumed: 1 of 3" in page
    assert [each.object_id for each in LogEntry.objects.all()] == ["failed"]
    assert "Resumed." in admin_client.get(f"{LIST}failed/history/").text


@pytest.mark.parametrize("job_id", ["..", "add", "a/history", "_2F%2F?#\\ é\r\n\0", MARKUP * 36])
def test_any_id_works_in_links_and_the_log(admin_client, job_id):
    jobs.submit("report", id=job_id)
    link = html.unescape(
        re.search('href="([^"]*job/[^"]*/change/)', admin_client.get(LIST).text)[1]
    )
    page = admin_client.post(urljoin(LIST, link), {"action": "cancel"}, follow=True)
    assert page.context["job"]["status"] == "cancelled"
    assert "<img src=x" not in page.text
    assert LogEntry.objects.get().get_admin_url() == link


def test_invalid_requests_are_rejected(admin_client, finished):
    expected = {"?after=x": 400, "done/change/?end=-1": 400, "gone/change/": 404}
    expected |= {"add/": 403, "done/delete/": 403}
    assert {page: admin_client.get(LIST + page).status_code for page in expected} == expected


def test_commands_for_all_models_need_no_table():
    assert "holon_job" not in connection.introspection.table_names()
    call_command("check", fail_level="WARNING")
    call_command("makemigrations", check=True)
    call_command("dumpdata")
    call_command("dumpdata", all=True)
    connection.creation.deserialize_db_from_string(connection.creation.serialize_db_to_string())
    call_command("flush", interactive=False)
    call_command("remove_stale_contenttypes", interactive=False)
    assert Permission.objects.filter(content_type__app_label="holon").count() == 2


def test_a_job_is_found_resumed_and_cancelled_in_a_browser(live_server, admin_user, finished):
    async def browse():
        async with opened(expected="404") as page:  # of the favicon
            await page.goto(live_server.url + LIST)
            await page.get_by_label("Username").fill("admin")
            await page.locator("#id_password").fill("password")
            await page.get_by_role("button", name="Log in").click()
            await page.get_by_label("Tag").fill(MARKUP)
            await page.get_by_role("button", name="Filter").click()
            await page.wait_for_url(re.compile("tag="))
            assert await page.get_by_role("cell", name=MARKUP).count() == 3
            await page.get_by_role("link", name="failed").click()
            await page.get_by_text(f"ValueError: {MARKUP}").first.wait_for()
            assert await page.locator("#content img").count() == 0
            await page.get_by_role("button", name="Resume job").click()
            await page.get_by_text("Resumed: 1 of 1").wait_for()
            await page.goto(live_server.url + LIST)
            await page.get_by_label("Select failed").check()
            await page.get_by_role("button", name="Cancel selected").click()
            await page.get_by_text("Cancellation requested: 1 of 1").wait_for()

    asyncio.run(browse())
    assert LogEntry.objects.count() == 2
