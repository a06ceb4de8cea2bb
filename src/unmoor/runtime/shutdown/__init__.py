"""The graceful node shutdown driver and its ports."""
