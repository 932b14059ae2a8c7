"""Writes what a command prints: results, tables, progress, logs and errors."""
