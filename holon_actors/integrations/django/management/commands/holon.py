"""`manage.py holon`, which runs any command of `holon` with the project's store."""

from pathlib import Path
from typing import Any

from django.apps import apps

from holon_actors.integrations.django.management.passing import PassingCommand

_PROJECT = "holon_actors.integrations.django.worker_file"


class Command(PassingCommand):
    """`holon` for a project."""

    help = "Run a command of `holon`, such as `jobs`, with the project's store."
    requires_system_checks = ()

    def handle(self, *arguments: str, **options: Any) -> None:
        """See `BaseCommand`."""
        if arguments[:1] == ("jobs",) and "check" in arguments:
            arguments = _with_project(arguments)
        # `worker_file` reads this variable as JSON, where null stands for all queues.
        self.run_holon(arguments, options, HOLON_DJANGO_QUEUES="null")


def _with_project(arguments: tuple[str, ...]) -> tuple[str, ...]:
    """Return the arguments of `jobs check`, changed to check the whole project where that applies.

    It applies if they name no file, or the `tasks.py` of an app.
    """
    from holon_actors.cli.commands.jobs import command  # noqa: PLC0415  # slow to import

    parsed = command.make_context("jobs", list(arguments[1:]), resilient_parsing=True)
    files = [Path(app.path, "tasks.py").resolve() for app in apps.get_app_configs()]
    match parsed.params["words"]:
        case ["check"]:
            return (*arguments, _PROJECT)
        case ["check", file] if Path(file).resolve() in files:
            return tuple(_PROJECT if argument == file else argument for argument in arguments)
    return arguments
