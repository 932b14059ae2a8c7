"""Makes values of a type from JSON values."""

from __future__ import annotations

from typing import Any

from holon_actors.typed_values.adapters import adapter_of, check_of
from holon_actors.typed_values.json_fitting import MISFIT, Fitting
from holon_actors.typed_values.json_values import without_marks


def from_json(hint: Any, value: Any) -> Any:
    """Return a JSON value as the type `hint` has it. The value may have `JsonFloat`s and marked
    texts in it. A hint that pydantic cannot check accepts any value.

    Raises ValueError, which is pydantic's ValidationError.
    """
    adapter = adapter_of(hint, any_class=True)
    fitted = MISFIT if adapter is None else Fitting().fit(adapter.core_schema, value)
    return check_of(hint)(without_marks(value) if fitted is MISFIT else fitted)
