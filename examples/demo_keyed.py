"""The first part of `make demo`: money moves between accounts while hosts change and die."""

import collections
import logging
import random
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import accounts
from accounts import OPENING_CENTS, STORE, Account
from demo_cluster import HOLON, TIMEOUT_S, DemoFailed, Process, variables_for

from holon_actors import blocking

KEYS = [f"user-{number}" for number in range(60)]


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

    def __init__(self, client: blocking.ClusterClient, hosts: Hosts) -> None:
        self._refs = {key: client.ref(Account, key) for key in KEYS}
        self._hosts = hosts
        self._random = random.Random()  # noqa: S311
        self._expected_cents = dict.fromkeys(KEYS, OPENING_CENTS)
        self._transfer_count = 0

    def pay_from_all(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Have each account pay another one. Call `meanwhile` while those asks are in flight."""
        replies = []
        for payer, ref in self._refs.items():
            payee = self._random.choice([key for key in KEYS if key != payer])
            cents = self._random.randint(1, 99)
            self._expected_cents[payer] -= cents
            self._expected_cents[payee] += cents
            self._transfer_count += 1
            transfer_id = f"transfer-{self._transfer_count}"
            replies.append(ref.ask_future(Account.pay(payee, cents), id=transfer_id))
        meanwhile()
        for reply in replies:
            reply.result()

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

    def check_balances(self) -> None:
        """Compare each balance, because a transfer that counts twice would keep the sum."""
        deadline = time.monotonic() + TIMEOUT_S
        # The last credits may still be in the store, since a payer does not wait for them.
        while (balances := self._read_balances()) != self._expected_cents:
            if time.monotonic() > deadline:
                raise DemoFailed("the balances differ from what was paid")
            time.sleep(0.1)
        print(f"   Transfers: {self._transfer_count}. No call has failed, and each counts once.")
        opening_sum = OPENING_CENTS * len(KEYS)
        print(f"   Cents in all accounts: {opening_sum} before, {sum(balances.values())} after.")

    def _read_balances(self) -> dict[str, int]:
        return {key: ref.ask(Account.read()) for key, ref in self._refs.items()}


def show_keyed_actors(directory: Path) -> None:
    # The caller would warn of each link that the demo ends on purpose.
    logging.getLogger("holon_actors").setLevel(logging.ERROR)
    with ExitStack() as stack:
        client = blocking.ClusterClient(store=directory / STORE, ask_timeout=TIMEOUT_S)
        stack.enter_context(client)
        hosts = Hosts(stack, directory)
        caller = Caller(client, hosts)
        for name in ("east", "west", "south"):
            hosts.start(name)
        print(f"1. Start three hosts, and keep moving money between {len(KEYS)} accounts")
        caller.pay_until_spread()

        print("2. Deploy the host east, with SIGTERM: its accounts move away, and others come back")
        hosts.processes["east"].terminate()
        while hosts.processes["east"].poll() is None:
            caller.pay_from_all()
        hosts.start("east")
        caller.pay_until_spread()

        print("3. Kill the host west amid transfers, with SIGKILL: the others load its accounts")
        caller.pay_from_all(meanwhile=hosts.processes.pop("west").kill)
        caller.pay_until_spread()
        caller.check_balances()
