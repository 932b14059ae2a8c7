"""One event loop's connection to a store, and the background work that uses it."""
