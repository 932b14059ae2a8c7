"""Starts a consumer of a page of the manual, for the tests of each broker."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.examples.pages import blocks
from tests.examples.shell import Command, shell


@contextmanager
def consuming(
    line: str,
    shown_port: int,
    port: int,
    page: str,
    registry_port: int = 0,
) -> Iterator[None]:
    """Run a command beside the page's files, with the port of the test's broker."""
    with shell() as opened:
        for block in blocks():
            if block.page == f"docs/{page}.md" and block.saved_as:
                opened.save(block.saved_as, block.text.replace(":8081", f":{registry_port}"))
        opened.run(Command(line.replace(f":{shown_port}", f":{port}"), ""))
        yield
