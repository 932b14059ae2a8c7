"""Reads pages of servers that tests have started."""

from __future__ import annotations

import urllib.request
from urllib.error import HTTPError

__all__ = ["get"]


def get(url: str) -> tuple[int, str]:
    """Return the status and the text of a page."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(url, timeout=30) as answer:
            return answer.status, answer.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()
