"""Limits the threads of numeric libraries in the workers of a local cluster.

BLAS and OpenMP start one thread for each core. With one worker for each core as well, 32 cores
would have 1,024 threads that compete for them.
"""

from collections.abc import Mapping

_OPENMP = "OMP_NUM_THREADS"
_VARIABLES = (
    _OPENMP,
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "BLIS_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
    "NUMEXPR_NUM_THREADS",
)


def thread_limits(environment: Mapping[str, str], cores: int, slots: int) -> dict[str, str]:
    """Return the variables to add to `environment`, so that `slots` tasks share the cores."""
    if environment.get(_OPENMP):
        # The libraries prefer their own variables, so setting those would override the user's.
        return {}
    threads = max(1, cores // slots)
    return {name: str(threads) for name in _VARIABLES if not environment.get(name)}
