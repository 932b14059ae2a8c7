"""The delay before a retry, a reconnect or a restart."""

from typing import Literal, get_args

from holon_actors.util.random_source import UniformSource

Growth = Literal["constant", "linear", "exponential"]
GROWTHS: tuple[str, ...] = get_args(Growth)


def backoff_s(
    failures: int, first_s: float, max_s: float, growth: Growth = "exponential", factor: float = 2.0
) -> float:
    """Return the seconds to wait after so many failures in a row (from 1), without jitter."""
    if growth == "constant" or not first_s:
        return min(first_s, max_s)
    try:
        times = failures if growth == "linear" else float(factor) ** (failures - 1)
    except OverflowError:
        return max_s
    return min(first_s * times, max_s)


def jittered_backoff_s(failures: int, first_s: float, max_s: float, rng: UniformSource) -> float:
    """Return the exponential backoff less a random part of up to a half, so that callers that
    failed together do not retry together.
    """
    return backoff_s(failures, first_s, max_s) * (0.5 + rng.random() / 2)
