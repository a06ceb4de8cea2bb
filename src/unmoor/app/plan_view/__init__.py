"""Renders plans and reports as terminal text or as an HTML page."""
