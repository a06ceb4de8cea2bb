"""Decisions about a running command: its validation, and where its pods landed."""
