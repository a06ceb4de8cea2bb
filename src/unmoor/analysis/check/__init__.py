"""The rules of ``unmoor check``."""
