import os
import signal
import sys
import time
from dataclasses import dataclass, field

import django
from django.db import connection, transaction
from django.db.models import F

from holon_actors import StoredActor, flow, flows, handler, message, resource
from holon_actors.durable import Entity, Schedule
from holon_actors.integrations.django import atomic
from ledger.models import Note, Order

if django.VERSION < (6,):
    from django_tasks import exceptions, task
else:
    from django.tasks import exceptions, task

DoesNotExist = exceptions.TaskResultDoesNotExist
opened = []


@resource(autouse=True)
def setup() -> None:
    opened.append(os.getpid())


@flow(transaction=atomic)
def book(order: int) -> None:
    Order.objects.filter(pk=order).update(booked_cents=F("booked_cents") + F("cents"))
    time.sleep(0.05)  # so that kills hit it before its commit, and after
    transaction.on_commit(lambda: time.sleep(0.05))


@flow
def price(order: int) -> int:
    return Order.objects.get(pk=order).cents


@flow
def count_connections(hold_s: float) -> None:
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from pg_stat_activity where datname = current_database()")
        Note.objects.create(text=cursor.fetchone()[0])
    time.sleep(hold_s)


@flow
def echo(text: str) -> str:
    return text


@flow(durable=True)
async def approval() -> str:
    return await flows.wait_for_event("decision")


yearly = Schedule(echo, name="yearly", cron="0 0 1 1 *", input="new year")


@message
class Write:
    line: str


@dataclass
class Lines:
    lines: list[str] = field(default_factory=list)


class Diary(Entity[Lines]):
    def receive(self, message: Write, sender: object) -> list[str]:
        self.state.lines.append(message.line)
        return self.state.lines


class Guestbook(StoredActor[Lines]):
    @handler
    def sign(self, line: str) -> list[str]:
        self.state.lines.append(line)
        self.emit(line)
        return self.state.lines

    @handler
    async def count_notes(self) -> int:
        return await Note.objects.filter(text=self.key).acount()


holon_entities = [Guestbook]


class Overdrawn(Exception):
    pass


@task
def note(text, times=1):
    Note.objects.create(text=text * times)
    return (text, times)


@task(takes_context=True)
async def count_notes(context, text):
    return [context.task_result.id, await Note.objects.filter(text=text).acount()]


@task
def fail(how):
    if how == "exit":
        sys.exit(3)
    if how == "raise":
        raise Overdrawn("by 5 cents")
    return {"no JSON"}


@task
async def fail_async(how):
    return fail.func(how)


@task(queue_name="mail", takes_context=True)
def crash_once(context):
    if context.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return context.attempt


@task(takes_context=True)
def inspect_itself(context):
    return [inspect_itself.get_result(context.task_result.id).status, os.getpid() in opened]
