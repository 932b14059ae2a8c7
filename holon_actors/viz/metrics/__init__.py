"""The metrics of Holon for Prometheus, and reports of runs."""
