"""Logs each warning about the inputs and results of flows only once."""

from functools import lru_cache


@lru_cache(1024)
def warn_once(message: str, *values: str) -> None:
    """Log a warning, unless the same one was logged before."""
    import logging  # noqa: PLC0415

    logging.getLogger("holon_actors.flows").warning(message, *values)
