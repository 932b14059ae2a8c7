"""What a flow's function declares, and how inputs and results are checked against that."""
