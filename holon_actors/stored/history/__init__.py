"""Serves and reads the events of a key.

`history_reading` is the caller's end of a history, and `history_serving` the host's.
`history_pages` reads the store. `browser_stream` makes server-sent events.
"""
