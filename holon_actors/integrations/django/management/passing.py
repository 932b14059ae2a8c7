"""Passes the arguments of a command of `manage.py` on to `holon`."""

import os
import sys
from argparse import Namespace
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import connections

from holon_actors.cli.main import main
from holon_actors.errors import HolonError
from holon_actors.integrations.django.store_settings import project_store


class PassingCommand(BaseCommand):
    """Its `handle` gets all arguments that Django does not know, including `--help`."""

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> Any:
        """See `BaseCommand`."""
        parser = super().create_parser(
            prog_name, subcommand, add_help=False, allow_abbrev=False, **kwargs
        )

        def parse_args(args: Sequence[str]) -> Namespace:
            django_options, holon_arguments = parser.parse_known_args(args)
            return Namespace(**vars(django_options), args=holon_arguments)

        parser.parse_args = parse_args
        return parser

    def run_holon(
        self, arguments: Sequence[str], options: Mapping[str, Any], **variables: str
    ) -> None:
        """Run `holon` with the project's store. Raises `SystemExit` if it fails."""
        try:
            variables |= {"HOLON_STORE": project_store().address, "HOLON_STORE_FILE": ""}
        except HolonError as error:
            raise CommandError(str(error), returncode=2) from None
        connections.close_all()  # The connections of the system checks would otherwise stay open.
        with (
            _as_process(arguments, variables | {"PYTHONPATH": _project_path()}),
            redirect_stdout(options.get("stdout") or sys.stdout),
            redirect_stderr(options.get("stderr") or sys.stderr),
        ):
            try:
                main()
            except SystemExit as request:
                if request.code:
                    raise


def _project_path() -> str:
    """Return a `PYTHONPATH` with what `manage.py` and `--pythonpath` have added to `sys.path`."""
    installed = tuple(f"{prefix}{os.sep}lib" for prefix in (sys.prefix, sys.base_prefix))
    return os.pathsep.join(path for path in map(str, sys.path) if not path.startswith(installed))


@contextmanager
def _as_process(arguments: Sequence[str], variables: Mapping[str, str]) -> Iterator[None]:
    """Set `sys.argv` and the environment as if this process had been started as `holon`.

    `--processes` and `--reload` start further processes with the same arguments and variables.
    """
    argv = sys.argv
    earlier = {name: os.environ[name] for name in variables if name in os.environ}
    sys.argv = [argv[0], *arguments]
    os.environ.update(variables)
    try:
        yield
    finally:
        sys.argv = argv
        for name in variables:
            os.environ.pop(name, None)
        os.environ.update(earlier)
