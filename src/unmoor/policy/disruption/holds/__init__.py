"""The rules that hold a node which a method would remove."""
