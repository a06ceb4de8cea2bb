"""Which nodes may go, and which of their pods keep them."""
