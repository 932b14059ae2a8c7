"""`python -m tests.stored.generated --help` explains this command."""

from tests.stored.generated.command import main

main()
