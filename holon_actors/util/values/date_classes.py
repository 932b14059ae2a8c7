"""Python's own classes for dates, also while freezegun has replaced them with its subclasses.

freezegun also replaces each global variable that refers to one of them, so keep them in a table.
"""


def unfreeze(cls: type) -> type:
    """Return Python's own class for one of freezegun, and any other class as it is."""
    return cls.__bases__[0] if cls.__module__ == "freezegun.api" else cls
