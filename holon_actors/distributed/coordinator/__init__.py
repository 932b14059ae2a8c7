"""The coordinator: accepts jobs, sends their tasks to workers and stores their state."""
