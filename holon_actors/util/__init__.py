"""Small helpers that several packages share.

They import nothing else of Holon, with one exception: `lazy_names` imports modules by name. Besides
loading a package's public names, it imports `distributed.errors` and the modules of Holon's public
classes when a wire name is unknown.

Where to make a change:

- What a fork waits for, and what its child must not inherit: `forks.py`.
"""
