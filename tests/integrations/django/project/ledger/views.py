import time

from django.db import transaction
from django.http import HttpResponse
from django.urls import path

from holon_actors.integrations.django import jobs
from ledger.models import Order
from ledger.tasks import Guestbook, book, price

guestbook = jobs.ref(Guestbook, "door")


@transaction.atomic
def order(request, cents):
    """Every third one rolls back."""
    jobs.submit(book, Order.objects.create(cents=cents).pk)
    time.sleep(float(request.GET.get("work", 0)))
    transaction.set_rollback(cents % 3 == 0)
    return HttpResponse()


def quote(request, cents):
    made = Order.objects.create(cents=cents)
    found = jobs.execute(price, made.pk)
    made.delete()
    return HttpResponse(found)


def sign(request, name):
    guestbook.send(Guestbook.sign(f"{name} came"))
    return HttpResponse(",".join(guestbook.ask(Guestbook.sign(f"{name} left"), 60)))


urlpatterns = [
    path("order/<int:cents>", order),
    path("quote/<int:cents>", quote),
    path("sign/<name>", sign),
]
