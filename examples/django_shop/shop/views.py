"""The pages of a tenant. A real shop would check who may use them."""

from django.db import IntegrityError, transaction
from django.db.models import F
from django.http import Http404, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST

from holon_actors.durable import Schedule
from holon_actors.errors import ConfigError
from holon_actors.integrations.django import jobs
from holon_actors.jobs import JobNotFound
from shop.forms import OrderForm, ReportForm
from shop.models import Tenant
from shop.tasks import book_order, import_products, notify, send_report


def overview(request, slug):
    tenant = get_object_or_404(Tenant, pk=slug)
    context = {
        "tenant": tenant,
        "tenants": Tenant.objects.order_by("slug"),
        "order_form": OrderForm(tenant),
        "report_form": ReportForm(),
        "sample": "\n".join(f"bolt {size},{10 * size},5" for size in range(1, 1001)),
        "schedules": jobs.schedules(prefix=f"{slug}.report"),
        "webhooks": tenant.webhooks.order_by("-pk")[:10],
    }
    return render(request, "shop/overview.html", context)


@require_POST
def place_order(request, slug):
    tenant = get_object_or_404(Tenant, pk=slug)
    form = OrderForm(tenant, request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    try:
        sell(tenant, **form.cleaned_data)
    except IntegrityError:  # neither the order nor its jobs exist
        return JsonResponse({"product": ["Sold out."]}, status=409)
    return redirect("overview", slug)


@transaction.atomic
def sell(tenant, product, email):
    order = tenant.orders.create(product=product, email=email, cents=product.cents)
    notify(order, "placed")
    jobs.submit(book_order, order.pk, id=f"order {order.pk}", key=tenant.slug)
    tenant.products.filter(pk=product.pk).update(stock=F("stock") - 1)  # raises if it is sold out


@require_POST
def start_import(request, slug):
    get_object_or_404(Tenant, pk=slug)
    job = jobs.submit(import_products, [slug, request.POST.get("rows", "")], key=slug)
    return redirect("import", slug, job.id)


def import_progress(request, slug, job_id):
    try:
        job = jobs.describe(job_id)
    except JobNotFound:
        raise Http404 from None
    if (job.info.flow, job.info.key) != ("import_products", slug):
        raise Http404
    return render(request, "shop/import.html", {"slug": slug, "job": job})


@require_POST
def schedule_report(request, slug):
    get_object_or_404(Tenant, pk=slug)
    form = ReportForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    chosen = form.cleaned_data
    try:
        daily = Schedule(
            send_report,
            name=f"{slug}.report",
            cron=f"{chosen['time'].minute} {chosen['time'].hour} * * *",
            tz=chosen["zone"],
            input=[slug, chosen["recipient"]],
            key=slug,
        )
    except ConfigError as error:
        return JsonResponse({"zone": [str(error)]}, status=400)
    jobs.put_schedule(daily)
    return redirect("overview", slug)


@csrf_exempt
@require_POST
def receive_webhook(request, slug):
    """A webhook may arrive twice, with the same key."""
    webhooks = get_object_or_404(Tenant, pk=slug).webhooks
    event, key = request.body.decode(), request.headers["Idempotency-Key"]
    webhooks.get_or_create(key=key, defaults={"event": event})
    return HttpResponse(status=204)
