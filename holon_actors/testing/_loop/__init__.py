"""The event loop of a simulation: virtual time, the order of callbacks, rejected operations, and
the lifecycles of nodes. It knows nothing about actors except the names of references.
"""
