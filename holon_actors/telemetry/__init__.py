"""Metric values and spans, which every layer records. `holon_actors.viz` exports them.

Where to make a change:

- How traces join those of OpenTelemetry: `application_spans.py`; for HTTP attributes,
  `holon_actors/integrations/http/spans.py`.
"""
