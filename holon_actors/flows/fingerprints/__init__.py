"""Fingerprints of a flow's source code, by which two processes tell whether they run the same."""
