"""Stands in for an object of openai-agents, so that some of its methods can become steps.

An ordinary wrapper would change what the agent does. The library's runner looks at the class of a
model or tool, and calls methods that only the library's own classes have. From these it decides,
for example, which settings go into a request and which tool calls need approval.

A *step* is a call whose result a durable job stores.
"""

from typing import Any


class Proxy:
    """Has the attributes of `original`, apart from those that a subclass defines. It also passes
    the same `isinstance` checks.
    """

    original: Any

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self.original)

    def __getattr__(self, name: str) -> Any:
        # Through special methods such as `__deepcopy__`, the original would replace its proxy.
        if name.startswith("__") or name == "original":
            raise AttributeError(name)
        return getattr(self.original, name)
