"""Converts values, errors and inputs to the bytes in a store, and computes their digests."""
