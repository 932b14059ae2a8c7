"""`manage.py holon_worker`, which runs `holon worker` on the project's tasks and flows."""

from __future__ import annotations

import json
from argparse import ArgumentParser
from typing import Any

from holon_actors.integrations.django.management.passing import PassingCommand
from holon_actors.integrations.django.project import DEFAULT_QUEUE

_FILE = "holon_actors.integrations.django.worker_file"


class Command(PassingCommand):
    """`holon worker` for a project."""

    help = (
        "Run the tasks, flows, schedules and entities in the tasks.py of all installed apps. It"
        " also takes the options of `holon worker`, and --concurrency is 16 by default, or the size"
        " of the smallest database pool."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See `BaseCommand`."""
        parser.add_argument(
            "--queue",
            action="append",
            metavar="NAME",
            help="Run the tasks of this queue (repeatable). By default it is 'default', to which"
            " flows, schedules and entities belong.",
        )

    def handle(self, *arguments: str, **options: Any) -> None:
        """See `BaseCommand`."""
        if {"-h", "--help"} & set(arguments):
            self.print_help("manage.py", "holon_worker")
            self.stdout.write()
        queues = json.dumps(sorted(set(options["queue"] or [DEFAULT_QUEUE])))
        self.run_holon(["worker", _FILE, *arguments], options, HOLON_DJANGO_QUEUES=queues)
