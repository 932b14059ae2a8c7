"""The options that coordinators and workers share."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar

import click

from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.params import DURATION

if TYPE_CHECKING:
    from holon_actors.cli.attach.connection import Access

__all__ = [
    "JobTarget",
    "addresses_of",
    "elsewhere_options",
    "job_options",
    "naming_key_options",
    "on_option",
    "peer_options",
]

F = TypeVar("F", bound=Callable[..., Any])


def peer_options(function: F) -> F:
    """Add the name of the process, its keys, and how it notices that a peer is lost."""
    options = (
        option("--name", metavar="NAME", help="What reports call it.  [default: by its kind]"),
        option("--advertise", metavar="ENDPOINT", help="Where others find it, if not at --bind."),
        option("--security", "key", metavar="KEY", help="Its secret key."),
        option("--authorized", metavar="FOLDER", help="The public keys of those it talks to."),
        option(
            "--insecure", is_flag=True, help="Listen and dial beyond this machine without keys."
        ),
        option(
            "--heartbeat",
            type=DURATION,
            default="1s",
            show_default=True,
            metavar="DURATION",
            help="Notice a lost peer within two of these. Longer for machines that are very busy.",
        ),
    )
    for add in reversed(options):
        function = add(function)
    return function


@dataclass(frozen=True, kw_only=True)
class JobTarget:
    """Where a job runs, and how its input is cut."""

    where: str  # the addresses of coordinators, or that of a Dask or Ray cluster
    access: Access
    partition: str | None = None
    reduce: str | None = None


def on_option(function: F, *, required: bool = True) -> F:
    """Add `--on`, passed on as `where`."""
    return click.option(
        "--on",
        "where",
        required=required,
        metavar="ADDRESS",
        help="A coordinator, or several with commas between them, of which one has to run.",
    )(function)


def job_options(function: F) -> F:
    """Add `--partition` and `--reduce`, for a flow that runs on slices of its input."""
    function = click.option(
        "--reduce",
        metavar="NAME",
        help="Join the results of the slices: sum, max, math.fsum, operator.or_ and the like. "
        "Without it, lists are joined in order.",
    )(function)
    return click.option(
        "--partition",
        metavar="PARAMETER",
        help="Cut the value of this parameter into slices, for all workers.",
    )(function)


def elsewhere_options(function: F) -> F:
    """Add the options for running a flow on a cluster. Passed on as `cluster`, a `JobTarget` or
    None.
    """

    @wraps(function)
    def command(
        *,
        where: str | None,
        partition: str | None,
        reduce: str | None,
        key: str | None,
        authorized: str | None,
        insecure: bool,
        **others: Any,
    ) -> Any:
        if where is None:
            if partition or reduce or key or authorized or insecure:
                raise click.UsageError(
                    "--partition, --reduce and the options for keys are for --on ADDRESS"
                )
            return function(cluster=None, **others)
        from holon_actors.cli.attach.options import access_of  # noqa: PLC0415  # only with --on

        access = access_of(others["timeout"], key, authorized, insecure)
        cluster = JobTarget(where=where, access=access, partition=partition, reduce=reduce)
        return function(cluster=cluster, **others)

    options = (
        click.option(
            "--on",
            "where",
            metavar="ADDRESS",
            help="Run on the workers of this coordinator, or at dask://HOST:PORT or ray://auto.",
        ),
        job_options,
        click.option("--security", "key", metavar="KEY", help="With --on: your secret key."),
        click.option(
            "--authorized", metavar="FOLDER", help="With --on: the public keys of coordinators."
        ),
        click.option("--insecure", is_flag=True, help="With --on: another machine, without keys."),
    )
    for add in reversed(options):
        command = add(command)
    return command  # type: ignore[return-value]


def addresses_of(flag: str, text: str | None) -> tuple[str, ...]:
    """Return the addresses of a list with commas. Raises UsageError."""
    if text is None:
        return ()
    from holon_actors.actors import InvalidAddress  # noqa: PLC0415  # not for --help
    from holon_actors.actors.remote.endpoints import checked_endpoint  # noqa: PLC0415  # as above

    addresses = tuple(each.strip() for each in text.split(",") if each.strip())
    if not addresses:
        raise click.UsageError(f"{flag}: no address")
    for address in addresses:
        try:
            checked_endpoint(address)
        except InvalidAddress as error:
            raise click.UsageError(f"{flag}: {error}") from error
    return addresses


@contextmanager
def naming_key_options() -> Iterator[None]:
    """Say which options are missing when an endpoint beyond this machine is refused."""
    from holon_transports import EndpointRefused  # noqa: PLC0415  # not for --help

    try:
        yield
    except EndpointRefused as error:
        if not error.reason.startswith("beyond"):
            raise  # a port that needs a privilege
        text = f"{error.endpoint}: beyond this machine only with --security and --authorized"
        raise click.UsageError(f"{text}, or with --insecure") from error
