"""Worker processes for `isolation="process"`: the engine's side, and the code that runs in them."""
