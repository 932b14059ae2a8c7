"""Holon's Prometheus metrics, and run reports."""
