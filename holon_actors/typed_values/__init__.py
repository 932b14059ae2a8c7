"""Validates external values against type hints, for flow inputs and for messages from JSON. Also
checks settings.
"""
