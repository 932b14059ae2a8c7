"""The random test of output and progress finds a bug in each of their rules."""

import pytest

from holon_actors.durable.client import job_streams
from holon_actors.durable.host import job_output
from holon_actors.persistence.rows import OutputBuffer, Source
from tests.durable.simulation.outputs import random_outputs
from tests.planted.kit import assert_found

scenario = random_outputs


def finds(message):
    assert_found(random_outputs, AssertionError, message, check_determinism=False)


def test_a_replay_that_repeats_values_is_found(monkeypatch):
    monkeypatch.setattr(OutputBuffer, "is_repeated", lambda buffer, position: False)
    finds("a replay repeats")


def test_a_replay_that_skips_new_values_is_found(monkeypatch):
    def with_later_position(buffer, position):
        buffer._position = position[0] + 2, position[1]

    monkeypatch.setattr(OutputBuffer, "note_call", with_later_position)
    finds("a replay loses|the last progress")


@pytest.mark.full
def test_values_of_code_that_is_unwound_are_found(monkeypatch):
    monkeypatch.setattr(job_output, "is_running_job_code", lambda: True)
    finds("a replay repeats|a replay loses")


def test_a_result_that_passes_its_output_is_found(monkeypatch):
    def only_when_due(output):
        return ([], True) if output._is_write_due and output._write else take_rows(output)

    take_rows = job_output.JobOutput.take_rows
    monkeypatch.setattr(job_output.JobOutput, "take_rows", only_when_due)
    finds("is stored before its output")


def test_an_attempt_that_is_not_counted_is_found(monkeypatch):
    monkeypatch.setattr(job_output, "Source", lambda step, attempt: Source(step, 1))
    finds("has the attempt")


def test_a_reader_that_stops_before_the_last_page_is_found(monkeypatch):
    def with_first_page_only(position, page, load):
        return advance(position, page._replace(last_id=0), load)

    advance = job_streams._advance
    monkeypatch.setattr(job_streams, "_advance", with_first_page_only)
    finds("disagrees with the store")
