"""Runs the workers of `project/shop`, and calls its tasks by name, as another service would."""

from __future__ import annotations

import json
import sys
import time
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest
from celery import Celery

from holon_actors.integrations.celery import use_holon
from holon_actors.integrations.celery.task_store import TaskStore
from tests.integrations.django.kit import Project

WAIT_S = 60


def on_shops(*always, among=("sqlite", "postgres", "django-sqlite", "django-postgres")):
    """Run a test with each kind of the fixture `shop`. Only the full gate runs all of them."""
    kinds = []
    for kind in among:
        marks = [] if kind in always else [pytest.mark.full]
        if "postgres" in kind:
            marks.append(pytest.mark.services("postgres"))
        kinds.append(pytest.param(kind, marks=marks))
    return pytest.mark.parametrize("shop", kinds, indirect=True)


def new_app(store, **settings):
    app = Celery("client", set_as_current=False, fixups=[])
    app.conf.update(settings)
    use_holon(app, store=store)
    return app


def jobs_of(app):
    return TaskStore.of(app).jobs


def wait_until(condition):
    deadline = time.monotonic() + WAIT_S
    delay_s = 0.002
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(delay_s)
        delay_s = min(delay_s * 1.5, 0.1)


class Shop(ExitStack):
    """Its workers are killed when its `with` block ends."""

    def __init__(self, store: str, directory: Path, *, has_django: bool = False) -> None:
        super().__init__()
        self.store = store
        self.app = self.enter_context(new_app(store))
        self.jobs = self.enter_context(TaskStore.of(self.app).jobs)
        self.log = directory / "log"
        self.log.touch()
        self.callback(lambda: sys.stderr.write(self.log.read_text()))
        self._notes = directory / "notes"
        self._notes.touch()
        self._has_django = has_django
        self._numbers = count(1)
        self.variables = {}

    def project(self, **settings) -> Project:
        variables = {"SHOP_DATABASE": self.store, "SHOP_NOTES": str(self._notes)}
        variables["SHOP_SETTINGS"] = json.dumps(settings)
        if self._has_django:
            variables["DJANGO_SETTINGS_MODULE"] = "settings"
        return Project(Path(__file__).with_name("project"), **variables, **self.variables)

    def start_worker(self, *options: str, **settings):
        command = ["holon_actors", "worker", "--import", "shop.tasks"]
        if self._has_django:
            command = ["django", "holon_worker"]
        command += ["--celery", "shop.celery:app", *options]
        return self._start(command, settings)

    def start_celery_worker(self, *options: str, **settings):
        name = f"{next(self._numbers)}@test"
        return self._start(
            ["celery", "-A", "shop.celery", "worker", "-n", name, *options], settings
        )

    def _start(self, command, settings):
        log = self.enter_context(self.log.open("a"))
        project = self.project(worker_concurrency=1, **settings)
        return self.enter_context(project.running("-m", *command, stdout=log, stderr=log))

    def task(self, name: str, *args, **kwargs):
        return self.app.signature(f"shop.tasks.{name}", args, kwargs)

    def start_hanging(self, name: str = "hang"):
        result = self.task(name).apply_async(link_error=self.task("errback"))
        wait_until(lambda: result.state == "HANGING")
        wait_until(lambda: self.jobs.describe(result.id).steps)
        return result

    def wait_for_job(self, job_id: str, status: str):
        wait_until(lambda: self.jobs.describe(job_id).info.status == status)
        return self.jobs.describe(job_id)

    def notes(self, containing: str = "") -> list[str]:
        return [line for line in self._notes.read_text().splitlines() if containing in line]
