"""Lets a server open many files, as each connection is one, and 1,024 is the usual limit."""

from contextlib import suppress

from holon_actors.util.posix import IS_POSIX

# The limits to try, in order. macOS rejects the first, although it reports no hard limit.
_LIMITS = (1_048_576, 10_240)


def raise_open_files_limit() -> None:
    """Raise the soft limit as far as possible. Windows has no such limit on sockets."""
    if not IS_POSIX:
        return
    import resource  # noqa: PLC0415  # Windows lacks it.

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for target in _LIMITS:
        limit = target if hard == resource.RLIM_INFINITY else min(target, hard)
        with suppress(ValueError, OSError):
            if soft != resource.RLIM_INFINITY and soft < limit:
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return
