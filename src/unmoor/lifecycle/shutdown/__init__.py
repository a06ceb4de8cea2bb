"""What is the next step for a node that shuts down, or has? The state machines (004).

Must not: import its modules here; the node agent loads only those that it needs.
"""
