"""Decides where a flow or a stage runs, and takes it to that thread or process."""
