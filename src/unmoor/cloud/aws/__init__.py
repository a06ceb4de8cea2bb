"""The AWS provider. Only ``client`` imports the SDK."""
