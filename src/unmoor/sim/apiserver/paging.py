"""List support: continue tokens, and namespace, label and field selection."""

from __future__ import annotations

import base64
import json

from unmoor.sim.apiserver import status


def encode_continue_token(snapshot_id: str, version: str, start: int) -> str:
    """Encode the token for the page that begins at index ``start``."""
    body = json.dumps({"list": snapshot_id, "rv": version, "start": start})
    return base64.urlsafe_b64encode(body.encode()).decode()


def decode_continue_token(token: str) -> tuple[str, str, int]:
    """Return the snapshot ID, resourceVersion and start index. Raises 400."""
    try:
        body = json.loads(base64.urlsafe_b64decode(token))
        return str(body["list"]), str(body["rv"]), int(body["start"])
    except (ValueError, KeyError, TypeError) as error:
        text = f"invalid continue token: continue key is not valid: {error}"
        raise status.bad_request(text) from error
