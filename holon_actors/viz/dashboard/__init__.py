"""A page that shows a running system live: `Dashboard`, and `holon dashboard`."""

from holon_actors.viz.dashboard.dashboard import Dashboard

__all__ = ["Dashboard"]
