"""What `holon entities`, `holon dlq` and the dashboard read and change in a store.

None of this needs a host. A change is guarded by the key's row, so hosts may run meanwhile.
"""
