"""Where the pods of a node would go, and what may be launched for them."""
