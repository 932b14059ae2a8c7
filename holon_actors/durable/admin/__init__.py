"""What commands and the dashboard read and change in a store. They build no row keys themselves."""
