"""The limits on size and depth of encoded values. Both ends of a link should use the same."""

from dataclasses import dataclass, fields

from holon_actors.errors import ConfigError

# msgpack itself packs 511 levels, but a level takes up to seven frames of Python's stack.
_DEPTH_CEILING = 100
_INT32 = 2**31 - 1
# msgpack's lengths have 32 bits. Separate buffers are not packed by it.
_CEILINGS = {"frame_max": 2**32 - 1, "buffer_max": 2**63, "size_max": 2**63}


@dataclass(frozen=True, kw_only=True)
class Limits:
    """Limits on values, frames and sessions. The sender and the receiver check all of them. Raises
    `ConfigError` for values that cannot work.
    """

    # Containers and messages within one another. A higher value allows deeper recursion, here and
    # in your handlers.
    depth_max: int = 64
    # Elements of one container. A higher value allows more memory per frame, but such a frame has
    # to be larger, too.
    items_max: int = 1_000_000
    # Bytes of one frame of packed values. With a higher value one message can delay others for
    # longer, and unpacking a hostile frame takes some fifty times its size.
    frame_max: int = 16 * 1024 * 1024
    # Bytes of one large buffer, which is sent as a frame of its own.
    buffer_max: int = 1024 * 1024 * 1024
    # Separate buffers of one value; further ones are packed with the rest.
    buffers_max: int = 1024
    # Bytes of one value, with all its buffers. Only the encoder checks it.
    size_max: int = 1024**4
    # Message classes that a session may define. A higher value takes more memory per session: the
    # names in all definitions may have `definitions_max` times `name_max` characters.
    definitions_max: int = 1024
    # Fields of one message class.
    fields_max: int = 256
    # Bytes of an int. Python does not print ints of more than 4,300 digits, 1,785 bytes: beyond
    # that, a log line about such a value fails.
    int_max: int = 1024
    # Characters of a wire name, a field name or the text of a reference.
    name_max: int = 512

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            if type(value) is not int or not 0 < value <= _CEILINGS.get(field.name, _INT32):
                raise ConfigError(f"{field.name} is {value!r}: must be an integer above 0")
        if self.depth_max > _DEPTH_CEILING:
            raise ConfigError(f"depth_max is {self.depth_max}: must be at most {_DEPTH_CEILING}")

    @property
    def definitions_size_max(self) -> int:
        """The most characters that all names defined in a session may have."""
        return self.definitions_max * self.name_max
