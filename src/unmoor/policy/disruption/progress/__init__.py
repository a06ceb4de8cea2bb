"""How a running command is doing, and how it is undone."""
