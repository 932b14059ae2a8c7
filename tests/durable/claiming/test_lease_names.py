"""The log names an engine that is gone in a way that leads an operator to its process."""

import os
import socket

from holon_actors.durable.claiming.engine_process import engine_in_words, this_process
from holon_actors.persistence.rows.layouts import Lease


def lease_of(process):
    return Lease("9875ac28cd23", 0.0, 30.0, 30.0, process, [], [], [])


def test_an_engine_is_named_with_its_process_and_host():
    words = engine_in_words(lease_of(this_process()))

    assert words == f"9875ac28cd23 (process {os.getpid()} on {socket.gethostname()})"


def test_an_engine_without_a_process_is_named_by_its_id():
    assert engine_in_words(lease_of(None)) == "9875ac28cd23"
