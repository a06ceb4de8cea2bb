"""How many nodes may go, and when."""
