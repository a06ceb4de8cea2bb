"""What a removal saves, and what its evictions cost."""
