"""The numbers of the formats in which members store their log, snapshots and ready state machines.

The number of a format shows which release reads it, so that an earlier version, which does not know
the format, can still name the release: a format that is new in release X.Y.Z has the number
X * 1_000_000 + Y * 1_000 + Z. Formats below 1_000 are older than this rule.

A release reads the formats of all releases before it. It writes a new format only when no member of
an older release has to read it any more.
"""

_RULE_FROM = 1_000
_BEFORE_RULE = "0.1.0"  # the last release that reads only formats below `_RULE_FROM`


def number_of(version: int | str) -> int:
    """Return the number of a format, which may follow its name: 1 for "holon.kv/1". Raises
    ValueError if there is none.
    """
    if isinstance(version, int):
        return version
    _, _, number = version.rpartition("/")
    return int(number)


def requirement_of(number: int) -> str:
    """Return the requirement, as `pip install` takes it, for reading a format that is not known
    here.
    """
    if number < _RULE_FROM:
        return f"holon-actors>{_BEFORE_RULE}"
    major, rest = divmod(number, 1_000_000)
    return f"holon-actors>={major}.{rest // 1_000}.{rest % 1_000}"
