"""The built-in catalog of instance types."""
