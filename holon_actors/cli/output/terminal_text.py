"""Makes text and JSON safe to print on a terminal.

Results, names and error messages can contain control characters, which would move the cursor or
reorder what the user sees. The functions here write such characters as escape sequences.
"""

import json
import re
import sys
from typing import Any

from holon_actors.typed_values.json_values import escape_bytes
from holon_actors.typed_values.to_json import plain

# The characters that control a terminal or the direction of text, but that `json.dumps` leaves
# unescaped.
_CONTROLS = re.compile(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def json_line(value: Any) -> str:
    """Return `value` as one line of JSON that is safe on a terminal. Raises ResultNotJson."""
    return json_text(plain(value), None)


def json_text(content: Any, indent: int | None) -> str:
    """Return `content`, which has only JSON's types, as JSON that is safe on a terminal."""
    text = escape_bytes(json.dumps(content, ensure_ascii=False, indent=indent))
    try:
        text.encode(getattr(sys.stdout, "encoding", None) or "utf-8")
    except UnicodeEncodeError:  # half a surrogate pair, or a stdout that is not UTF-8
        return escape_bytes(json.dumps(content, indent=indent))
    return _CONTROLS.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def visible(text: str) -> str:
    """Return `text` with control characters made visible. Spaces stay; line breaks and the like
    become spaces.
    """
    return "".join(_visible(character) for character in text)


def _visible(character: str) -> str:
    if character.isprintable():
        return character
    return " " if character.isspace() else f"\\x{ord(character):02x}"
