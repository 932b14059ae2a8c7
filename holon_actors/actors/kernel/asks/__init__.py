"""What an `ask` needs besides its message: deadlines, callers in other threads, and rejections."""
