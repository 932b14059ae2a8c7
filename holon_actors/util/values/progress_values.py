"""How tools show the value of `flows.set_progress`.

An object with the numbers `done` and `total`, and optionally a `message`, is a bar. So is a number
from 0 to 1. Any other value is text. The text is the user's: escaping it is up to the caller.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypeGuard

_TEXT_MAX = 500  # characters
_NUMBER_MAX = 1e30  # a larger integer may not fit in a float


@dataclass(frozen=True, slots=True)
class ShownProgress:
    """A progress value for display. Without a `fraction`, it is only text."""

    fraction: float | None = None  # from 0 to 1
    amount: str = ""  # such as "3/10" or "30%"
    text: str = ""

    def __str__(self) -> str:
        return f"{self.amount} {self.text}".strip()


def shown_progress(value: Any) -> ShownProgress:
    """Return how to show a value. None, which is no progress yet, has no bar and no text."""
    if _is_amount(value) and value <= 1:
        # Rounded down, so that 100% means done. The first rounding undoes that of 0.29 * 100.
        return ShownProgress(float(value), f"{int(round(value * 100, 6))}%")
    done = _field(value, "done")
    total = _field(value, "total")
    if _is_amount(done) and _is_amount(total):
        fraction = min(done / total, 1.0) if total else 0.0
        amount = f"{_number_text(done)}/{_number_text(total)}"
        return ShownProgress(fraction, amount, _text_of(_field(value, "message")))
    return ShownProgress(text=_text_of(value))


def _field(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, Mapping) else getattr(value, name, None)


def _is_amount(value: Any) -> TypeGuard[float]:
    is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
    return is_number and 0 <= value < _NUMBER_MAX


def _number_text(number: float) -> str:
    return str(int(number) if number == int(number) else round(number, 2))


def _text_of(value: Any) -> str:
    if value is None:
        return ""
    try:
        text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    except TypeError, ValueError:
        text = str(value)
    return text if len(text) <= _TEXT_MAX else f"{text[: _TEXT_MAX - 3]}..."
