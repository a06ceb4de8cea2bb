"""What happens to the pods and volumes of a node that shuts down, gracefully or not? (004)

Must not: import its modules here; the node agent loads only those that it needs.
"""
