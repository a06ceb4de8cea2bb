"""Read-only checks for configuration that breaks node lifecycles (docs/check.md)."""
