"""`manage.py holon_worker`, which runs `holon worker` on the project's tasks and flows."""

import json
from argparse import SUPPRESS, ArgumentParser
from typing import Any

from holon_actors.integrations.django.management.passing import PassingCommand
from holon_actors.integrations.django.project import DEFAULT_QUEUE

_FILE = "holon_actors.integrations.django.worker_file"


class Command(PassingCommand):
    """`holon worker` for a project."""

    help = (
        "Run the tasks, flows, schedules and stored actors in the tasks.py of all installed apps."
        " It also takes the options of `holon worker`, and --concurrency is 16 by default, or the"
        " size of the smallest database pool."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See `BaseCommand`."""
        parser.add_argument(
            "--queue",
            action="append",
            metavar="NAME",
            help="Run the tasks of this queue (repeatable). By default it is 'default', to which"
            " flows, schedules and stored actors belong. With --celery, it names a queue of Celery,"
            " and the worker also runs all that belongs to 'default'.",
        )
        parser.add_argument("--celery", help=SUPPRESS)  # `holon worker` describes this option.

    def handle(self, *arguments: str, **options: Any) -> None:
        """See `BaseCommand`."""
        if {"-h", "--help"} & set(arguments):
            self.print_help("manage.py", "holon_worker")
            self.stdout.write()
        command = ["worker", _FILE, *arguments]
        queues = sorted(set(options["queue"] or ()))
        if options["celery"]:
            command += ["--celery", options["celery"], *(f"--queue={queue}" for queue in queues)]
            queues = []
        self.run_holon(
            command,
            options,
            HOLON_DJANGO_QUEUES=json.dumps(queues or [DEFAULT_QUEUE]),
            HOLON_DJANGO_CELERY=options["celery"] or "",
        )
