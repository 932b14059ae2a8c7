"""Counts prime numbers by trial division. `make demo` spreads this flow over a cluster."""

import math
import os

from holon_actors import flow

BLOCK = 5_000


def is_prime(number: int) -> bool:
    return number > 1 and all(number % divisor for divisor in range(2, math.isqrt(number) + 1))


@flow
def count_primes(first: int) -> tuple[int, int]:
    """Return the number of primes in the block from `first` on, and the ID of this process."""
    return sum(map(is_prime, range(first, first + BLOCK))), os.getpid()
