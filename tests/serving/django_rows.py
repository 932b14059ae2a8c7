"""Serves rows of Django. It is a program, because a process can set Django up only once."""

import asyncio
import sys
from collections.abc import Iterator

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from pydantic import BaseModel

from holon_actors import flows
from tests.integrations.http.kit import in_process


class Table(BaseModel):
    model: str


class Right(BaseModel):
    content_type: Table  # a foreign key, which is loaded when it is read


def rights() -> list[Right]:
    return apps.get_model("auth.Permission").objects.filter(codename="add_user")


def right() -> Right:
    return rights().get()


async def awaited() -> Right:
    return await rights().aget()


def streamed() -> Iterator[Right]:
    yield from rights()


def names() -> dict[str, list[str]]:
    return {"names": rights().values_list("codename", flat=True)}


async def main():
    sent = {"content_type": {"model": "user"}}
    for served, expected in [
        (right, sent),
        (awaited, sent),
        (streamed, sent),
        (rights, [sent]),
        (names, {"names": ["add_user"]}),
        (flows.parallel([right, rights]), [sent, [sent]]),
    ]:
        async with in_process({"/it": served}) as http:
            response = await http.post("/it")
        assert response.json() == expected, (served, response.text)


if __name__ == "__main__":
    settings.configure(
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[1]}},
    )
    django.setup()
    call_command("migrate", verbosity=0)
    asyncio.run(main())
