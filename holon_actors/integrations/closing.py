"""A base class for clients that are closed when their `async with` block exits."""

from typing import Self


class ClosedByBlock:
    """Makes `async with` close a client."""

    async def close(self) -> None:
        """Close the client."""
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()
