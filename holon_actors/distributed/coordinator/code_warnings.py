"""Says how the code that runs a job differs from the code that was expected.

A code is `MODULE:FINGERPRINT` for each flow of the job, joined by commas.
"""

from __future__ import annotations

from holon_actors.distributed.scheduling import Needs

__all__ = ["changed_code", "other_code"]


def other_code(needs: Needs, own: str, theirs: str) -> str | None:
    """Return a warning if the workers' code is not that of the client."""
    if not own or not theirs or own == theirs:
        return None
    codes = zip(needs.flows, own.split(","), theirs.split(","), strict=False)
    name, mine, other = next(((f[0], a, b) for f, a, b in codes if a != b), ("", "", ""))
    (my_module, _, my_print), (module, _, fingerprint) = mine.rpartition(":"), other.rpartition(":")
    if my_module and module and my_module != module:
        return (
            f"flow {name!r} is from module {my_module!r} here, but the workers run the flow of"
            f" that name from module {module!r}"
        )
    return (
        f"the workers run different code for flow {name!r} (fingerprint {fingerprint}, here"
        f" {my_print}): restart them to load the current code, such as with `holon cluster restart`"
    )


def changed_code(job: str, before: str, now: str) -> str:
    """Return the warning of a job whose remaining tasks run with other code."""
    return (
        f"job {job!r} continues with different code ({now or 'unknown'}, before"
        f" {before or 'unknown'}), because no worker has the earlier code any more"
    )
