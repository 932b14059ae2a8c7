"""The form of server-sent events, for all of Holon's streams."""

# An idle stream sends a comment this often, because proxies end connections that are silent for a
# minute.
ALIVE_S = 15.0
COMMENT = b":\n\n"  # Readers of events ignore a comment.
# JSON allows these characters in a string, but some readers, such as `str.splitlines`, end a line
# at them.
_BREAKS = {text.encode(): f"\\u{ord(text):04x}".encode() for text in "\x85\u2028\u2029"}


def frame_event(name: str | None, data: bytes) -> bytes:
    """Return an event whose data is one line of JSON."""
    named = "" if name is None else f"event: {name}\n"
    return b"%bdata: %b\n\n" % (named.encode(), make_one_line(data))


def make_one_line(data: bytes) -> bytes:
    """Return JSON text without the characters that some readers take for the end of a line."""
    for text, escaped in _BREAKS.items():
        data = data.replace(text, escaped)
    return data
