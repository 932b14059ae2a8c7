"""Programs that use a global client in the ways in which event loops and processes end.

`main` runs the one that `sys.argv[1]` names. Each adds the numbers 0 to 9 to the key "ada".
"""

import asyncio
import atexit
import gc
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psutil
from asgiref.sync import async_to_sync

from holon_actors import AskTimeout, ClusterClient, blocking
from tests.actors.client.log import Log
from tests.actors.kit import PATIENT
from tests.support.waiting import until

SEED = os.environ.get("SEED", "tcp://127.0.0.1:1")
NUMBERS = range(10)

keys = ClusterClient(SEED, **PATIENT)
log = keys.ref(Log, "ada")
blocking_log = blocking.ClusterClient(SEED, **PATIENT).ref(Log, "ada")


async def tell(*numbers):
    for number in numbers:
        log.tell(Log.add(number))


async def ask(number):
    await log.ask(Log.add(number))


def check_no_growth(add):
    """Add each number, and check that the later ones leave no further open files."""
    counts = []
    for number in NUMBERS:
        add(number)
        gc.collect()
        for thread in threading.enumerate():
            if thread.name == "holon-zmq-end":
                thread.join()
        counts.append(psutil.Process().num_fds())
    assert counts[-1] <= counts[1], counts


def in_thread(function, *args):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(function, *args).result()


def run_on_dropped_loop(coroutine):
    asyncio.new_event_loop().run_until_complete(coroutine)


def in_fork(function, *args):
    if os.fork() == 0:
        function(*args)
        sys.exit()
    assert os.wait()[1] == 0


# --- async ---


def each_run_delivers_its_tells():
    check_no_growth(lambda number: asyncio.run(tell(number)))


def a_client_within_main_delivers_its_tells():
    async def tell_through_own_client(number):
        ClusterClient(SEED, **PATIENT).ref(Log, "ada").tell(Log.add(number))
        for _ in range(number):  # The run ends at each step of the client's own shutdown.
            await asyncio.sleep(0)

    check_no_growth(lambda number: asyncio.run(tell_through_own_client(number)))


def clients_that_are_dropped_close_themselves():
    async def ask_through_own_clients():
        idle_count = psutil.Process().num_fds()
        for number in NUMBERS:
            await ClusterClient(SEED, **PATIENT).ref(Log, "ada").ask(Log.add(number))
        await until(lambda: psutil.Process().num_fds() <= idle_count)

    asyncio.run(ask_through_own_clients())


def loops_are_closed_by_hand():
    def ask_on_new_loop(number):
        loop = asyncio.new_event_loop()
        loop.run_until_complete(ask(number))
        loop.close()

    check_no_growth(ask_on_new_loop)


def loops_are_dropped():
    check_no_growth(lambda number: in_thread(run_on_dropped_loop, ask(number)))


def loops_are_dropped_after_a_block():
    async def ask_within_block(number):
        async with keys:
            await ask(number)

    check_no_growth(lambda number: run_on_dropped_loop(ask_within_block(number)))


def loops_are_dropped_after_a_timeout():
    unreachable_log = ClusterClient("tcp://127.0.0.1:1", **PATIENT).ref(Log, "ada")

    async def time_out_and_ask(number):
        with suppress(AskTimeout):
            await unreachable_log.ask(Log.add(number), 0.01)
        await ask(number)

    check_no_growth(lambda number: run_on_dropped_loop(time_out_and_ask(number)))


def two_loops_take_turns():
    loops = [asyncio.new_event_loop(), asyncio.new_event_loop()]
    check_no_growth(lambda number: loops[number % 2].run_until_complete(ask(number)))


def a_loop_moves_to_a_thread_that_outlasts_main():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(ask(0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    asyncio.run_coroutine_threadsafe(tell(*NUMBERS[1:]), loop).result()


def threads_take_turns_with_one_loop():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(tell(0))  # This message is still waiting for its link.
    for number in NUMBERS[1:9]:
        in_thread(loop.run_until_complete, tell(number))
    loop.run_until_complete(ask(9))
    loop.run_until_complete(keys.close())


def threads_tell_through_a_loop_that_has_moved():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(ask(0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()
    in_thread(log.tell, Log.add(1))
    for number in NUMBERS[2:]:
        log.tell(Log.add(number))


def async_to_sync_makes_a_loop_for_each_call():
    check_no_growth(async_to_sync(ask))


def a_thread_tells_within_a_block():
    async def main():
        async with keys:
            for number in NUMBERS:
                await asyncio.to_thread(log.tell, Log.add(number))

    asyncio.run(main())


def a_fork_uses_its_own_loop():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(ask(0))
    in_fork(lambda: asyncio.run(tell(*NUMBERS[1:9])))
    loop.run_until_complete(ask(9))


# --- blocking ---


def the_exit_delivers_the_tells():
    assert (threading.active_count(), psutil.Process().net_connections()) == (1, [])
    for number in NUMBERS:
        blocking_log.tell(Log.add(number))


def the_exit_delivers_the_tells_of_a_dropped_client():
    own_log = blocking.ClusterClient(SEED, **PATIENT).ref(Log, "ada")
    for number in NUMBERS:
        own_log.tell(Log.add(number))


def a_handler_of_the_exit_may_still_tell():
    atexit.register(blocking_log.tell, Log.add(9))
    for number in NUMBERS[:9]:
        blocking_log.send(Log.add(number))


def blocking_clients_that_are_dropped_end_their_threads():
    for number in NUMBERS:
        blocking.ClusterClient(SEED, **PATIENT).ref(Log, "ada").ask(Log.add(number))
    asyncio.run(until(lambda: threading.active_count() == 1))


def threads_and_forks_share_a_reference():
    in_fork(blocking_log.tell, Log.add(0))
    for number in NUMBERS[1:8]:
        in_thread(blocking_log.ask, Log.add(number))
    in_fork(blocking_log.tell, Log.add(8))
    blocking_log.ask(Log.add(9))
    assert all(link.status != "LISTEN" for link in psutil.Process().net_connections())


def main():
    globals()[sys.argv[1]]()
