"""A live web page for a running system: `Dashboard`, and `holon dashboard`."""

from holon_actors.viz.dashboard.dashboard import Dashboard

__all__ = ["Dashboard"]
