"""`manage.py holon`."""

from __future__ import annotations

from typing import Any

from holon_actors.integrations.django.management.passing import PassingCommand


class Command(PassingCommand):
    """`holon` for a project."""

    help = "Run a command of `holon`, such as `jobs`, with the project's store."
    requires_system_checks = ()

    def handle(self, *arguments: str, **options: Any) -> None:
        """See `BaseCommand`."""
        self.run_holon(arguments, options)
