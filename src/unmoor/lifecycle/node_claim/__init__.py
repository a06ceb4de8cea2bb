"""NodeClaim launch, registration, conditions, deletion and garbage collection."""
