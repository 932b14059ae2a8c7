"""Makes the agents of openai-agents durable. It needs the extra `openai-agents`."""

from holon_actors.errors import MissingExtra

try:
    import agents.items  # noqa: F401
except ImportError as error:
    raise MissingExtra("openai-agents", "a durable agent of openai-agents") from error

from holon_actors.integrations.openai_agents.agent import durable

__all__ = ["durable"]
