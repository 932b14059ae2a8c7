"""The prompt of `holon debug`."""
