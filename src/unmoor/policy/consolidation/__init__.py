"""Single-node and multi-node consolidation."""
