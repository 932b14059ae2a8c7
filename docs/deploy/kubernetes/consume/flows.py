"""The flow that the consumer runs on each message. Replace it with your own."""

from holon_actors import flow


@flow
def count_words(text: str) -> int:
    """Return the number of words in a text."""
    return len(text.split())
