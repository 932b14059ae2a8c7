"""The first part of `make demo`: money moves between accounts while hosts change and die."""

import collections
import logging
import random
import sqlite3
import subprocess
import time
from collections.abc import Callable
from concurrent import futures
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import accounts
from accounts import STORE, Account
from demo_cluster import HOLON, TIMEOUT_S, DemoFailed, Process, variables_for

from holon_actors import blocking

KEYS = [f"user-{number}" for number in range(60)]
OPENING_CENTS = 100_000
BOOKS = "SELECT sum(cents) FROM holon_state_account"


class Hosts:
    """The `holon node` processes that host the accounts. They are killed when `stack` closes."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack = stack
        self._directory = directory
        self.processes: dict[str, Process] = {}

    def start(self, name: str) -> None:
        command = [*HOLON, "node", accounts.__file__, f"--setup={accounts.__file__}:setup"]
        command += [f"--name={name}", "--json"]
        variables = variables_for(self._directory)
        with (self._directory / "server.log").open("a") as log:
            process = subprocess.Popen(  # noqa: S603
                command, cwd=self._directory, env=variables, stdout=subprocess.DEVNULL, stderr=log
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self.processes[name] = process

    def check(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise DemoFailed(f"the host {name} has exited with {process.returncode}")


class Caller:
    """Orders transfers without a pause, and knows what each account should have.

    It repeats no call and catches no error, so a call that fails ends the demo.
    """

    def __init__(
        self, client: blocking.ClusterClient, threads: futures.Executor, hosts: Hosts, store: Path
    ) -> None:
        self._refs = {key: client.ref(Account, key) for key in KEYS}
        self._threads = threads
        self._hosts = hosts
        self._store = store
        self._random = random.Random()  # noqa: S311
        self._expected_cents = dict.fromkeys(KEYS, OPENING_CENTS)
        self._transfer_count = 0
        self._sums: list[int] = []

    def open_accounts(self) -> None:
        for ref in self._refs.values():
            ref.ask(Account.add(OPENING_CENTS))

    def pay_from_all(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Have each account pay another one, and keep reading the books until all have.

        `meanwhile` is called when the first transfer has ended.
        """
        transfers = [*map(self._start_transfer, KEYS)]
        futures.wait(transfers, return_when=futures.FIRST_COMPLETED)
        meanwhile()
        while futures.wait(transfers, timeout=0.01).not_done:
            self._sums.append(self._query(BOOKS)[0][0])
        for transfer in transfers:
            transfer.result()

    def _start_transfer(self, payer: str) -> futures.Future[object]:
        payee = self._random.choice([key for key in KEYS if key != payer])
        cents = self._random.randint(1, 99)
        self._expected_cents[payer] -= cents
        self._expected_cents[payee] += cents
        self._transfer_count += 1
        debit = self._refs[payer], Account.add(-cents)
        credit = self._refs[payee], Account.add(cents)
        transfer_id = f"transfer-{self._transfer_count}"
        return self._threads.submit(blocking.transact, debit, credit, id=transfer_id)

    def pay_until_spread(self) -> None:
        """Keep paying until every host has accounts, and the moves have ended."""
        deadline = time.monotonic() + TIMEOUT_S
        earlier_shares, steady_since = None, time.monotonic()
        while (now := time.monotonic()) < deadline:
            self._hosts.check()
            self.pay_from_all()
            shares = collections.Counter(ref.ask(Account.locate()) for ref in self._refs.values())
            if shares != earlier_shares:
                earlier_shares, steady_since = shares, time.monotonic()
            elif len(shares) == len(self._hosts.processes) and now > steady_since + 0.5:
                listed = ", ".join(f"{name} {shares[name]}" for name in self._hosts.processes)
                print(f"   Accounts by host: {listed}")
                return
        raise DemoFailed("a host got no accounts")

    def check_books(self) -> None:
        """Check the sums that were read amid transfers since the last check."""
        opening_sum = OPENING_CENTS * len(KEYS)
        if set(self._sums) != {opening_sum}:
            raise DemoFailed(f"the books did not always balance: {set(self._sums)}")
        print(f"   {BOOKS}: {opening_sum} in all {len(self._sums)} readings")
        self._sums.clear()

    def check_balances(self) -> None:
        """Compare each balance, because a transfer that counts twice would keep the sum."""
        if dict(self._query("SELECT key, cents FROM holon_state_account")) != self._expected_cents:
            raise DemoFailed("the balances differ from what was paid")
        print(f"   Transfers: {self._transfer_count}. No call has failed, and each counts once.")

    def _query(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self._store, timeout=TIMEOUT_S)) as database:
            return database.execute(statement).fetchall()


def show_keyed_actors(directory: Path) -> None:
    # The caller would warn of each link that the demo ends on purpose.
    logging.getLogger("holon_actors").setLevel(logging.ERROR)
    store = directory / STORE
    with ExitStack() as stack:
        # The client closes first, which ends the calls that the threads wait for.
        threads = stack.enter_context(futures.ThreadPoolExecutor(len(KEYS)))
        client = stack.enter_context(blocking.ClusterClient(store=store, ask_timeout=TIMEOUT_S))
        hosts = Hosts(stack, directory)
        caller = Caller(client, threads, hosts, store)
        for name in ("east", "west", "south"):
            hosts.start(name)
        print(f"1. Start three hosts, and keep moving money between {len(KEYS)} accounts")
        caller.open_accounts()
        caller.pay_until_spread()

        print("2. Deploy the host east, with SIGTERM: its accounts move away, and others come back")
        hosts.processes["east"].terminate()
        while hosts.processes["east"].poll() is None:
            caller.pay_from_all()
        hosts.start("east")
        caller.pay_until_spread()
        caller.check_books()

        print("3. Kill the host west amid transfers, with SIGKILL: the others load its accounts")
        caller.pay_from_all(meanwhile=hosts.processes.pop("west").kill)
        caller.pay_until_spread()
        caller.check_books()
        caller.check_balances()
