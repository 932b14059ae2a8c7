"""What worker and actor processes share with their parent: framing, errors, logs and context.

Those processes import these modules at their start, so keep them light.
"""
