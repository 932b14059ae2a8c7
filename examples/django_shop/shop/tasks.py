"""What `manage.py holon_worker` runs."""

import csv
from urllib.request import Request, urlopen

from django.core.mail import send_mail
from django.db.models import F

from holon_actors import Rejected, flow, flows
from holon_actors.integrations.django import atomic, jobs
from shop.forms import ProductForm
from shop.models import Order, Product, Tenant

try:
    from django.tasks import task
except ImportError:  # Django 5.2
    from django_tasks import task


@flow(transaction=atomic)
def book_order(order_id: int) -> None:
    order = Order.objects.get(pk=order_id)
    Tenant.objects.filter(pk=order.tenant_id).update(revenue_cents=F("revenue_cents") + order.cents)
    notify(order, "booked")
    send_receipt.enqueue(order.pk)


@task
def send_receipt(order_id: int) -> None:
    order = Order.objects.get(pk=order_id)
    send_mail(f"Order {order.pk}", f"You have paid {order.cents} cents.", None, [order.email])


@flow
def post_event(url: str, event: str) -> None:
    request = Request(url, event.encode(), {"Idempotency-Key": flows.idempotency_key()})  # noqa: S310
    urlopen(request, timeout=10).close()  # noqa: S310


# One job of a tenant at a time. It keeps its place while it waits for a retry.
webhook = flow(flows.retry(post_event, 10, max_delay="1h"), name="webhook", key_concurrency=1)


def notify(order: Order, change: str) -> None:
    event = f"order {order.pk} {change}"
    jobs.submit(webhook, [order.tenant.webhook_url, event], id=event, key=order.tenant_id)


@flow(key_concurrency=1)
def import_products(slug: str, text: str) -> int:
    """Create or update a product for each line. It is safe to repeat after a crash."""
    rows = csv.DictReader(text.splitlines(), ["name", "cents", "stock"])
    products = [ProductForm(row) for row in rows]
    for number, product in enumerate(products, 1):
        if not product.is_valid():
            raise Rejected(f"row {number} has invalid {' and '.join(product.errors)}")
    for done, product in enumerate(products, 1):
        fields = product.cleaned_data
        Product.objects.update_or_create(fields, tenant_id=slug, name=fields["name"])
        flows.set_progress({"done": done, "total": len(products)})
    return len(products)


@flow
def send_report(slug: str, email: str) -> None:
    revenue = Tenant.objects.get(pk=slug).revenue_cents
    send_mail(f"Report for {slug}", f"Revenue so far: {revenue} cents.", None, [email])
