"""The context of a trace, which is in `holon_actors.trace_context`."""

from holon_actors.trace_context import TraceContext, current_trace

__all__ = ["TraceContext", "current_trace"]
