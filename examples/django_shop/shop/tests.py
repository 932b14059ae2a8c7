"""Run them with `pytest`. They need no worker, and skip the time that jobs wait."""

from datetime import UTC, datetime

import pytest

from holon_actors import flows
from holon_actors.testing import crash_test
from shop.models import Order, Tenant
from shop.tasks import post_event

ORDER = {"product": "anvil", "email": "ada@example.com"}


def reset_tenants():
    Tenant.objects.all().delete()
    for slug in ("acme", "globex"):
        tenant = Tenant.objects.create(slug=slug, webhook_url=f"/{slug}/inbox")
        tenant.products.create(name="anvil", cents=2500, stock=2)


@pytest.fixture(autouse=True)
def tenants(db):
    reset_tenants()


@pytest.fixture
def deliver(client):
    """Posts a webhook without a network."""

    def post(url, event):
        client.post(url, event, "text/plain", headers={"Idempotency-Key": flows.idempotency_key()})

    return post


def received(slug):
    return [each.event.split()[-1] for each in Tenant.objects.get(pk=slug).webhooks.order_by("pk")]


def test_an_order_gets_a_receipt(db, client, mailoutbox, holon_engine):
    engine = holon_engine()
    engine.fake(post_event, lambda url, event: None)
    client.post("/acme/orders", ORDER)
    engine.run_until_idle()
    assert [mail.body for mail in mailoutbox] == ["You have paid 2500 cents."]


def test_an_order_counts_once_whatever_crashes(client, deliver):
    def scenario(engine):
        reset_tenants()
        engine.fake(post_event, deliver)
        client.post("/acme/orders", ORDER)

    def invariant(engine):
        assert Tenant.objects.get(pk="acme").revenue_cents == 2500
        assert received("acme") == ["placed", "booked"]

    assert "crash after book_order#1" in crash_test(
        scenario, invariant, faults=["crash", "duplicate"]
    )


def test_a_sold_out_product_leaves_no_order(client):
    codes = [client.post("/acme/orders", ORDER).status_code for _ in range(3)]
    assert (codes, Order.objects.count()) == ([302, 302, 409], 2)


def test_an_outage_of_a_tenant_delays_only_its_own_webhooks(client, deliver, holon_engine):
    unreachable = {"/acme/inbox"}

    def post(url, event):
        if url in unreachable:
            unreachable.remove(url)
            raise flows.RetryAfter("10m")
        deliver(url, event)

    engine = holon_engine()
    engine.fake(post_event, post)
    client.post("/acme/orders", ORDER)
    client.post("/globex/orders", ORDER)
    engine.run_until_idle()
    assert (received("acme"), received("globex")) == ([], ["placed", "booked"])
    engine.advance("1h")
    assert received("acme") == ["placed", "booked"]


def test_only_its_tenant_sees_the_progress_of_an_import(client, holon_engine):
    engine = holon_engine()
    page = client.post("/acme/imports", {"rows": "bolt,10,5\nnut,5,9"}).url
    assert '<progress value="0"' in client.get(page).text
    engine.run_until_idle()
    assert '<progress value="2" max="2">' in client.get(page).text
    assert client.get(page.replace("acme", "globex")).status_code == 404


def test_an_invalid_import_names_its_row(client, holon_engine):
    engine = holon_engine()
    page = client.post("/acme/imports", {"rows": "bolt,10,5\nnut,cheap,9"}).url
    engine.run_until_idle()
    assert "row 2 has invalid cents" in client.get(page).text


def test_a_report_comes_at_the_time_that_the_tenant_chose(client, mailoutbox, holon_engine):
    engine = holon_engine(start=datetime(2030, 1, 1, tzinfo=UTC))
    form = {"time": "07:00", "zone": "America/New_York", "recipient": "owner@example.com"}
    assert client.post("/acme/schedule", form | {"zone": "Atlantis"}).status_code == 400
    assert "0 7 * * *" in client.post("/acme/schedule", form, follow=True).text
    engine.advance("11h")
    assert not mailoutbox
    engine.advance("1h")
    assert [mail.subject for mail in mailoutbox] == ["Report for acme"]
