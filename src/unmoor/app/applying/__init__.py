"""Applies a saved plan, through a running controller or directly (docs/apply.md)."""
