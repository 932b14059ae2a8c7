"""The end of the log, kept without a change to the program's own logging."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest

from holon_actors.actors.admin._live_view import LogTail

LOGGER = logging.getLogger("shop")


@pytest.fixture
def tail() -> Iterator[LogTail]:
    tail = LogTail()
    tail.open()
    yield tail
    tail.close()


def test_lines_have_the_text_and_the_traceback(tail: LogTail) -> None:
    LOGGER.warning("%d left", 3)
    try:
        raise ValueError("no stock")
    except ValueError:
        LOGGER.exception("order 7")
    first, second = tail.page(0).lines
    assert (first.level, first.logger, first.text) == ("WARNING", "shop", "3 left")
    assert second.text.startswith("order 7\nTraceback")
    assert second.text.endswith("ValueError: no stock")
    assert tail.page(first.number).lines == [second]


def test_only_holons_warning_names_a_blocking_flow(tail: LogTail) -> None:
    logging.getLogger("holon_actors").warning("%(blocking_flow)s", {"blocking_flow": "hog"})
    LOGGER.warning("%(blocking_flow)s", {"blocking_flow": "hog"})
    assert [line.blocking_flow for line in tail.page(0).lines] == ["hog", None]


def test_a_message_that_does_not_fit_its_arguments_is_kept_as_it_is(tail: LogTail) -> None:
    LOGGER.debug("not made")
    logging.getLogRecordFactory()("shop", 30, "", 0, "%d left", ("many",), None)
    assert [line.text for line in tail.page(0).lines] == ["%d left"]


def test_a_record_of_another_process_is_read_once_it_has_its_fields(tail: LogTail) -> None:
    record = logging.makeLogRecord({"name": "worker", "msg": "done", "levelname": "INFO"})
    logging.makeLogRecord({})
    (line,) = tail.page(0).lines
    assert (line.logger, line.text, line.at) == ("worker", "done", record.created)


def test_the_factory_of_the_program_is_back_after_the_last_has_closed() -> None:
    before = logging.getLogRecordFactory()
    first, second = LogTail(), LogTail()
    first.open()
    second.open()
    first.open()
    first.close()
    LOGGER.warning("one")
    assert first.page(0).lines == []
    assert len(second.page(0).lines) == 1
    second.close()
    second.close()
    assert logging.getLogRecordFactory() is before


def test_a_factory_that_the_program_has_set_since_stays() -> None:
    before = logging.getLogRecordFactory()
    tail = LogTail()
    tail.open()
    made_by_us = logging.getLogRecordFactory()

    def factory(*args: object, **fields: object) -> logging.LogRecord:
        return made_by_us(*args, **fields)

    try:
        logging.setLogRecordFactory(factory)
        tail.close()
        assert logging.getLogRecordFactory() is factory
        LOGGER.warning("still made")
    finally:
        logging.setLogRecordFactory(before)


def test_a_message_that_has_no_text_raises_nothing_in_the_program(tail: LogTail) -> None:
    class Mute:
        def __str__(self) -> str:
            raise ValueError("no text")

    logging.getLogRecordFactory()("shop", 30, "", 0, Mute(), (), None)
    assert [line.text for line in tail.page(0).lines] == ["<a Mute that cannot be formatted>"]
