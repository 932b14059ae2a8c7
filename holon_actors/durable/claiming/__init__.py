"""Decides which jobs an engine owns: its lease, takeovers, timers, the next jobs, and limits."""
