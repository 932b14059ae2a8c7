"""The value of `--tokens`, which may come from a file."""

from holon_actors.cli.options.params import split_at_commas


def tokens_of(text: str | None) -> list[str]:
    """Return the tokens, which commas or line breaks separate. Among several lines, one that starts
    with `#` is a comment.
    """
    lines = [line.strip() for line in (text or "").strip().splitlines()]
    if len(lines) > 1:
        lines = [line for line in lines if not line.startswith("#")]
    return split_at_commas(",".join(lines))
