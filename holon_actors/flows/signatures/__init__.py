"""What a flow's function declares, and how inputs and results are checked against that.

Where to make a change:

- What is known of a flow's function: only `contract.py`, with `holon_actors/typed_values/hints.py`.
- How an input is validated: `schema.py`; from JSON, `json_input.py`.
"""
