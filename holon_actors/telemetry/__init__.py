"""Metric values and spans, which every layer records. `holon_actors.viz` exports them."""
