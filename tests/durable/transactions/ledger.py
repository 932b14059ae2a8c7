"""A step with `transaction=`. As a program, it is an engine that gets a signal at one moment."""

import os
import signal
import sys

import psycopg

from holon_actors import blocking, flow, needs, resource


def reach(moment):
    if sys.argv[1:2] == [moment]:
        sys.argv[1] = "reached"
        os.write(1, b"\n")
        signal.raise_signal(signal.Signals[sys.argv[2]])


@resource(scope="call")
def database():
    with psycopg.connect(os.environ["LEDGER_URL"]) as connection:
        yield connection
        reach("before-commit")
    reach("after-commit")


@flow(transaction=database)
def credit(cents: int, *, db=needs(database)) -> int:
    db.execute("INSERT INTO entries VALUES (%s, %s)", [cents, os.getpid()])
    reach("in-function")
    return os.getpid()


if __name__ == "__main__":
    with blocking.DurableEngine(os.environ["LEDGER_URL"], [credit], lease="2s"):
        sys.stdin.read()
