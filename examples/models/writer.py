"""Keeps the chat model in a supervised actor, in a process. See docs/how-to/serve-a-model.md."""

from collections.abc import Iterator

from language_model import LanguageModel

from holon_actors import (
    Actor,
    ActorSystem,
    Backoff,
    Bounded,
    OneForOne,
    handler,
    resource,
)


class Writer(Actor):
    def started(self) -> None:
        self.model = LanguageModel()

    @handler
    def is_ready(self) -> bool:
        return True

    @handler
    def write(
        self, messages: list[dict[str, str]], max_tokens: int, temperature: float
    ) -> Iterator[tuple[str, str | None]]:
        yield from self.model.generate(messages, max_tokens, temperature)


@resource
async def writer():
    keep_trying = OneForOne(max_restarts=1000, window=60, backoff=Backoff())
    async with ActorSystem("models", supervision=keep_trying, ask_timeout=300) as system:
        ref = system.spawn(Writer, dispatcher="process", mailbox=Bounded(16))
        await ref.ask(Writer.is_ready())  # The server is ready once the model has loaded.
        yield ref
