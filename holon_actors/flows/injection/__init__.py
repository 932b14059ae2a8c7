"""How resources and transactions are opened, passed to a flow's function, and closed."""
