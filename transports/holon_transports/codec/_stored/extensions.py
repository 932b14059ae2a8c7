"""Lets a layer above the codec store its own types, such as exceptions.

An *extension* replaces each value of a class by one other value, which the codec can store.

A *shape* says how to read and rebuild the values of a class (see `classes.shapes`).
"""

from collections.abc import Callable, Mapping
from typing import Any

from holon_transports.codec.classes.shapes import Field, Shape

EXTENSION = "extension"  # the kind of their shapes, which is stored


def extension(
    cls: type, name: str, read: Callable[[Any], Any], build: Callable[[Any], Any]
) -> Shape:
    """Return the shape of a class and its subclasses whose values are stored as `read(value)`."""
    return Shape(
        cls,
        name,
        EXTENSION,
        fields=(Field("value", optional=False),),
        read=lambda value: [read(value)],
        build=lambda fields: build(fields["value"]),
    )


class Extensions:
    """Shapes from `extension`. They take precedence over the codec's own."""

    def __init__(self, *shapes: Shape) -> None:
        self.by_name: Mapping[str, Shape] = {shape.name: shape for shape in shapes}

    def shape_for(self, cls: type) -> Shape | None:
        """Return the first shape that covers a class, or None."""
        for shape in self.by_name.values():
            if issubclass(cls, shape.cls):
                return shape
        return None
