"""The options for clusters: those of coordinators and workers, and those that send them a job.

A *peer* is another process of the cluster, that is, a coordinator or a worker.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.mesh import curve_of, heartbeat_option
from holon_actors.cli.options.params import DURATION, add_options, key_options, split_at_commas

if TYPE_CHECKING:
    from holon_actors.cli.attach.targets import Access


def peer_options[F: Callable[..., Any]](function: F) -> F:
    """Add the name of the process, its keys, and how it detects that a peer is lost."""
    options = (
        option(
            "--name",
            metavar="NAME",
            help="Name to show in reports.  [default: derived from the role]",
        ),
        option(
            "--advertise",
            metavar="ENDPOINT",
            help="Endpoint that peers should connect to, if it differs from --bind.",
        ),
        key_options(
            option,
            key="Secret key of this process, from `holon keygen`.",
            authorized="Directory with the public keys of trusted peers.",
            insecure="Allow connections to and from other machines without keys.",
        ),
        heartbeat_option,
    )
    return add_options(options, function)


def peer_arguments(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of `peer_options`, except the name, as keyword arguments for `Coordinator`
    and `Worker`. Raises the errors of `curve_of`.
    """
    return {
        "advertise": options["advertise"],
        "security": curve_of(options["key"], options["authorized"]),
        "insecure": options["insecure"],
        "heartbeat": options["heartbeat"],
    }


@dataclass(frozen=True, kw_only=True)
class JobTarget:
    """The cluster that runs a job, and how the job's input is partitioned."""

    where: str  # the addresses of coordinators, or that of a Dask or Ray cluster
    access: Access
    partition: str | None = None
    slice_size: int | None = None
    reduce: str | None = None
    wait_for_workers: float | None = None


def on_option[F: Callable[..., Any]](function: F, *, required: bool = True) -> F:
    """Add `--on`, passed on as `where`."""
    return click.option(
        "--on",
        "where",
        required=required,
        metavar="ADDRESS",
        help="Comma-separated coordinator addresses. At least one must be reachable.",
    )(function)


def each_options[F: Callable[..., Any]](function: F) -> F:
    """Add `--each` and `--keep-going`, for `check_each`."""
    function = click.option(
        "--keep-going",
        is_flag=True,
        help="With --each, continue after an item fails. The other results are written, the "
        "failed items are listed on stderr, and the exit code is 1.",
    )(function)
    return click.option(
        "--each",
        is_flag=True,
        help="Run the flow on each item of the input: a list, JSON Lines or the rows of CSV.",
    )(function)


def check_each(each: bool, keep_going: bool, **excluded: object) -> None:
    """Raise UsageError if options conflict. `excluded` has those that cannot go with `--each`."""
    if keep_going and not each:
        raise click.UsageError("--keep-going requires --each")
    for name, value in excluded.items():
        if each and value:
            raise click.UsageError(f"--each and --{name} are mutually exclusive")


def check_slice_size(slice_size: int | None, partition: str | None) -> None:
    """Raise UsageError if `--slice-size` has nothing to apply to."""
    if slice_size is not None and partition is None:
        raise click.UsageError("--slice-size requires --partition")


def job_options[F: Callable[..., Any]](function: F) -> F:
    """Add `--partition`, `--slice-size` and `--reduce`, for a flow that runs on slices of its
    input, and `--wait-for-workers`.
    """
    function = click.option(
        "--wait-for-workers",
        type=DURATION,
        help="How long the job waits while no worker can run it, before it fails.",
    )(function)
    function = click.option(
        "--reduce",
        metavar="NAME",
        help="Function that combines the results of the partitions, such as sum, max, "
        "math.fsum or operator.or_. By default, lists are concatenated in order.",
    )(function)
    function = click.option(
        "--slice-size",
        type=click.IntRange(min=1),
        metavar="N",
        help="With --partition, the number of elements or rows that each call gets.  "
        "[default: adapted to the duration of the calls]",
    )(function)
    return click.option(
        "--partition",
        metavar="PARAMETER",
        help="Split the value of this parameter into partitions and distribute them to the "
        "workers.",
    )(function)


def elsewhere_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options for running a flow on a cluster. Passed on as `cluster`, a `JobTarget` or
    None.
    """

    @wraps(function)
    def command(
        *,
        where: str | None,
        partition: str | None,
        slice_size: int | None,
        reduce: str | None,
        wait_for_workers: float | None,
        key: str | None,
        authorized: str | None,
        insecure: bool,
        **other_options: Any,
    ) -> Any:
        check_slice_size(slice_size, partition)
        if where is None:
            if wait_for_workers is not None:
                raise click.UsageError("--wait-for-workers requires --on ADDRESS")
            if partition or reduce or key or authorized or insecure:
                raise click.UsageError(
                    "--partition, --reduce and the security options require --on ADDRESS"
                )
            return function(cluster=None, **other_options)
        from holon_actors.cli.attach.options import access_of  # noqa: PLC0415  # only with --on

        access = access_of(other_options["timeout"], key, authorized, insecure)
        cluster = JobTarget(
            where=where,
            access=access,
            partition=partition,
            slice_size=slice_size,
            reduce=reduce,
            wait_for_workers=wait_for_workers,
        )
        return function(cluster=cluster, **other_options)

    options = (
        click.option(
            "--on",
            "where",
            metavar="ADDRESS",
            help="Run on the workers of this coordinator, or on dask://HOST:PORT or ray://auto.",
        ),
        job_options,
        key_options(
            click.option,
            key="Secret key to connect with. Requires --on.",
            authorized="Directory with the public keys of the coordinators. Requires --on.",
            insecure="Allow --on to connect to another machine without keys.",
        ),
    )
    return add_options(options, command)  # type: ignore[return-value]


def addresses_of(flag: str, text: str | None) -> tuple[str, ...]:
    """Return the addresses of a list with commas. Raises UsageError."""
    if text is None:
        return ()
    from holon_actors.actors import InvalidAddress  # noqa: PLC0415  # keeps startup fast
    from holon_actors.actors.remote.endpoints import checked_endpoint  # noqa: PLC0415

    addresses = tuple(split_at_commas(text))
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
    """Report which options are missing when an endpoint beyond this machine is rejected."""
    from holon_transports import EndpointRefused  # noqa: PLC0415  # keeps startup fast

    try:
        yield
    except EndpointRefused as error:
        if error.kind != "unprotected":
            raise  # the port needs a privilege, so keys would not help
        text = "an endpoint other than loopback requires --security and --authorized, or --insecure"
        raise click.UsageError(f"{error.endpoint}: {text}") from error
