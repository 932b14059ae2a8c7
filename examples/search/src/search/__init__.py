"""Semantic search over text files."""
