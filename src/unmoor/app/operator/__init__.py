"""The controller process of ``unmoor run``."""
