"""Explains why a request to the broker has failed, and decides when to repeat it."""

import logging

from holon_actors.integrations.consuming.source import BrokerRefused, Source
from holon_actors.util.random_source import UniformSource

RETRY_S = 1.0  # the longest pause before a failed request to the broker is repeated

_logger = logging.getLogger("holon_actors")


def failure_reason(source: Source, error: BaseException) -> str:
    """Return why a request to the broker has failed."""
    if isinstance(error, BrokerRefused):
        return str(error)
    if isinstance(error, source.unreachable_errors):
        return f"the broker is unreachable: {str(error) or type(error).__name__}"
    # The `repr` of an error of redis-py lacks its text.
    return f"results were not written: {type(error).__name__}: {error}"


def log_failure(source: Source, error: Exception) -> str:
    """Log why a request to the broker has failed, and return a reason for the probes."""
    reason = failure_reason(source, error)
    _logger.warning("%s: %s", source.name, reason)
    if hasattr(source, "is_private") and source.is_private(error):
        return f"the broker is unreachable: {type(error).__name__}"
    return reason


def retry_delay_s(rng: UniformSource) -> float:
    """Return how long to wait for a broker that is unreachable."""
    return RETRY_S * (0.5 + rng.random() / 2)
