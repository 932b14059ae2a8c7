"""Makes the agents of pydantic-ai durable. It needs the extra `agents`."""

from holon_actors.errors import MissingExtra

try:
    import pydantic_ai.durable_exec  # noqa: F401
except ImportError as error:
    raise MissingExtra("agents", "HolonDurability") from error

from holon_actors.integrations.pydantic_ai.capability import HolonDurability

__all__ = ["HolonDurability"]
