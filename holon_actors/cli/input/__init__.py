"""Reads what a command is given: flow files, input values, documents and prompt lines."""
