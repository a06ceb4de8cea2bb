"""Informers and the object store."""
