"""Runs the handlers of one actor object. A *turn* is one run of an ordinary handler.

`instance` gets each message from the kernel. It passes a reminder or a stored message to
`work_turn`, an ask with an id to `ids`, and the ask of an `EntityRef` to `encoded_turn`. `outputs`
holds deferred replies and errors, and `effects` stages messages, jobs and events.
"""
