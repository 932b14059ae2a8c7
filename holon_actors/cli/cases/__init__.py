"""The test cases of `holon test`: reads them, runs them and reports the outcomes."""
