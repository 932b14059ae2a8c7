"""Runs a page of Streamlit 20 times. Prints its last text, and how many runs stay in memory."""

import gc
import sys

from streamlit.testing.v1 import AppTest

page = AppTest.from_file(sys.argv[1], default_timeout=60)
for _ in range(20):
    page.run()
    assert not page.exception, page.exception
# What one collection removes from a weak cache is garbage only for the next.
while gc.collect():
    pass
print(page.text[0].value, sum(type(value).__name__ == "DataOfRun" for value in gc.get_objects()))
