"""Support for the commands that attach to a running system: connections, options and output."""
