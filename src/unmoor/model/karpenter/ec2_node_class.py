"""The limits and defaults of an EC2NodeClass."""

from __future__ import annotations

MAX_TERMS = 30
MAX_TERM_TAGS = 20
MAX_BLOCK_DEVICES = 50
ALIAS_FAMILIES = {
    "al2": "AL2",
    "al2023": "AL2023",
    "bottlerocket": "Bottlerocket",
    "windows2019": "Windows2019",
    "windows2022": "Windows2022",
    "windows2025": "Windows2025",
}
"""The AMI families by the part of an alias before the "@"."""
ALIAS_PATTERN = r"^((al2|al2023|bottlerocket)@[^@]+|windows(2019|2022|2025)@latest)$"
METADATA_DEFAULTS = {
    "httpEndpoint": "enabled",
    "httpProtocolIPv6": "disabled",
    "httpPutResponseHopLimit": 1,
    "httpTokens": "required",
}
