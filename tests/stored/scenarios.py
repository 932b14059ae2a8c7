"""The promises of stored actors and entities, for seeded calls, hosts and faults.

A `Fleet` has the hosts and injects the faults. A *workload* has the classes, calls them, and checks
the outcome.
"""

from tests.stored import fleet, payments
from tests.stored.book_calls import Books
from tests.stored.fleet import Fleet, pick
from tests.stored.job_desks import JobDesks
from tests.stored.journals import Journals
from tests.stored.payments import Payments
from tests.stored.takeovers import Tallies

WORKLOADS = (Books, Journals, Payments, Tallies, JobDesks)
FAULTS = (*fleet.FAULTS, *payments.COMMANDS)


async def promises_hold(sim, workload=None, faults=None, **choices):
    """Run a workload during some faults. The seed chooses all that is not given."""
    workload = workload or pick(sim, "workload", WORKLOADS)
    if faults is None:
        faults = [fault for fault in FAULTS if sim.draw("has fault", 5) == 0] or FAULTS
    with Fleet(sim, faults, **choices) as nodes:
        await workload(nodes).run()
        nodes.check()
