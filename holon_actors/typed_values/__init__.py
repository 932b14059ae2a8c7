"""Converts between typed Python values and the JSON that other programs send and receive.

- Inputs: `hints` reads type hints, `hint_checks` validates by them, and `json_fitting` keeps the
  digits and bytes of JSON. `client_input` writes an input for a server.
- Results: `result_encoder` writes a result by its declared type, and `to_json` by its own.
  `event_frames` has the form of server-sent events.
- Settings: `setting_checks` and `units`.

Many modules work on a *core schema*: the nested dicts into which pydantic translates a type hint,
and from which it builds validators and serializers.
"""
