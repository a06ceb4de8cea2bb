"""Generation of the CustomResourceDefinitions."""
