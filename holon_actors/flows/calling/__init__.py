"""How a flow's function is called, how calls are chained, and what may start after a stop."""
