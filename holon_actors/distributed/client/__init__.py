"""The client of a coordinator: submits jobs and reads their results."""
