"""Selects the nodes and the replacements of a command, among the nodes that nothing holds."""
