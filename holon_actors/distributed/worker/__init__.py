"""The worker: runs the tasks that a coordinator sends."""
