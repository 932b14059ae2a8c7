"""`docs/nodes.md` says what there is."""

from __future__ import annotations

import re

from holon_actors import LinkSettings
from holon_actors.actors.remote.packets import PROTOCOL
from tests.examples.pages import REPOSITORY

PAGE = (REPOSITORY / "docs" / "nodes.md").read_text()
_UNITS = {"KiB": 1 << 10, "MiB": 1 << 20}


def test_the_settings_of_links_are_shown_with_their_defaults():
    section = PAGE.split("| `LinkSettings` | default |")[1].split("\n\n")[0]
    rows = dict(re.findall(r"^\| `(\w+)` \| ([^|]+) \|", section, re.MULTILINE))
    settings = vars(LinkSettings())
    assert list(rows) == list(settings)
    for name, shown in rows.items():
        number, _, unit = shown.replace(",", "").partition(" ")
        value = None if shown == "None" else float(number) * _UNITS.get(unit, 1)
        assert value == settings[name], name


def test_the_version_of_the_link_protocol_is_that_of_the_code():
    assert f"link protocol, which is {PROTOCOL}" in PAGE
