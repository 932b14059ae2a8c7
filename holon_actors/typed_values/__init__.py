"""Checks values from outside by type hints, for the input of flows and for messages from JSON."""
