"""Status and validation events of configuration objects."""
