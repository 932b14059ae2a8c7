"""String representations of values that are the same in every process and on every version of
Python.
"""
