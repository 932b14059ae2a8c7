"""Settings of a store."""

from dataclasses import dataclass

from holon_actors.errors import ConfigError


@dataclass(frozen=True, kw_only=True)
class StoreSettings:
    """Sizes in bytes. An invalid value raises `ConfigError`."""

    # The size of a log file. With larger files, more dead data stays on the disk.
    segment_bytes: int = 64 << 20
    # How many zeros are written ahead of the records; 0 for none. More means fewer but longer
    # pauses.
    fill_bytes: int = 1 << 20

    def __post_init__(self) -> None:
        if self.segment_bytes < 1:
            raise ConfigError(f"segment_bytes={self.segment_bytes!r}: must be at least 1")
        if self.fill_bytes < 0:
            raise ConfigError(f"fill_bytes={self.fill_bytes!r}: must be at least 0")
