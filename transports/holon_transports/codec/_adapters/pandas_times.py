"""Time zones and frequencies of pandas, as values that the codec can send.

To *lower* a value is to convert it to types that msgpack can pack, and to *lift* it is the reverse.
"""

import datetime as dt
from typing import Any

import pandas as pd

from holon_transports.codec._packing import zones
from holon_transports.errors import CodecError

_PYTZ = "pytz"  # the zones of pandas before version 3


def lower_zone(zone: Any) -> Any:
    """Return a time zone, or None, as simple values. Raises `CodecError`."""
    if type(zone).__module__.partition(".")[0] != _PYTZ:
        return zones.lower_zone(zone)
    if zone.zone is None:  # a fixed offset, which has no name
        return zones.lower_zone(dt.timezone(zone.utcoffset(None)))
    return {_PYTZ: zone.zone}


def lift_zone(zone: Any) -> Any:
    """Return the zone, or the name of one for which pandas chooses the class."""
    if type(zone) is dict:
        return str(zones.lift_zone(zone[_PYTZ]))  # checked, as pandas also takes names of files
    return zones.lift_zone(zone)


def lower_frequency(offset: Any) -> Any:
    """Return the frequency of an index, or None, as simple values. Raises `CodecError`."""
    if offset is None:
        return None
    name = type(offset).__name__
    if getattr(pd.offsets, name, None) is not type(offset):
        raise CodecError(f"an index with the frequency {name} cannot be serialized: set freq=None")
    # The calendar is derived from the other parameters.
    parameters = {key: value for key, value in offset.kwds.items() if key != "calendar"}
    return [name, offset.n, offset.normalize, parameters]


def lift_frequency(frequency: Any) -> Any:
    """Return the frequency that `lower_frequency` was given, if that was not None."""
    name, count, normalize, parameters = frequency
    cls = getattr(pd.offsets, name)
    if not (isinstance(cls, type) and issubclass(cls, pd.offsets.BaseOffset)):
        raise CodecError(f"{name!r:.64} is not a frequency")
    return cls(n=count, normalize=normalize, **parameters)
