"""CustomResourceDefinition schemas and CEL validation."""
