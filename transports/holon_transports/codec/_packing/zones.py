"""Encodes time zones as a fixed offset, or as the name of a zone in the time zone database.

A received name is looked up here before it is passed to `zoneinfo`, which tries to import names
that it does not find among the system's files, part by part.

`lower_zone` converts a zone to simple values for msgpack, and `lift_zone` is the reverse.
"""

import datetime as dt
import re
import zoneinfo
from functools import lru_cache
from pathlib import Path
from typing import Any

from holon_transports.errors import CodecError

# Valid keys of the database. None leads out of its directory.
_KEY = re.compile(r"[A-Za-z0-9_+\-]{1,64}(/[A-Za-z0-9_+\-]{1,64}){0,3}", re.ASCII)

_ZONES_KEPT = 128


def lower_zone(zone: dt.tzinfo | None) -> Any:
    """Return None, an offset in microseconds (with a name, if the zone has one), or a zone's
    key.
    """
    if zone is None:
        return None
    if type(zone) is dt.timezone:
        offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
        microseconds = offset // dt.timedelta(microseconds=1)
        return [microseconds, *name] if name else microseconds
    if type(zone) is zoneinfo.ZoneInfo and _KEY.fullmatch(zone.key or ""):
        return zone.key
    # Pydantic gives a validated time a zone of its own class, which is a fixed offset.
    if type(zone).__module__.startswith("pydantic_core."):
        return lower_zone(dt.timezone(zone.utcoffset(None) or dt.timedelta()))
    raise CodecError(
        f"a time zone of {type(zone).__module__}.{type(zone).__qualname__}: use zoneinfo.ZoneInfo"
        " or datetime.timezone"
    )


def lift_zone(zone: Any) -> dt.tzinfo | None:
    """Return the received zone. Raises `ValueError` or `TypeError` if it is not valid."""
    if zone is None:
        return None
    if type(zone) is str:
        return _load_zone(zone)
    if zone == 0:
        return dt.UTC
    offset, *name = zone if type(zone) is list else [zone]
    return dt.timezone(dt.timedelta(microseconds=offset), *name)


@lru_cache(_ZONES_KEPT)
def _load_zone(key: str) -> zoneinfo.ZoneInfo:
    if not _KEY.fullmatch(key):
        raise ValueError(f"{key[:64]!r} is not a time zone")
    is_in_system = any(Path(root, key).is_file() for root in zoneinfo.TZPATH)
    if not is_in_system and key not in _packaged():
        raise ValueError(f"the time zone {key!r} is not known here")
    try:
        return zoneinfo.ZoneInfo(key)
    except (zoneinfo.ZoneInfoNotFoundError, OSError) as error:
        raise ValueError(f"the time zone {key!r} is not known here") from error


@lru_cache(1)
def _packaged() -> frozenset[str]:
    """Return the zones of the tzdata package, for systems without a time zone database."""
    from importlib import resources  # noqa: PLC0415  # slow to import, and rarely needed

    try:
        return frozenset((resources.files("tzdata") / "zones").read_text("ascii").split())
    except ModuleNotFoundError, OSError:
        return frozenset()
