"""Applies JSON, merge and strategic merge patches and maps failures to API errors."""

from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError, PatchType
from unmoor.sim.apiserver import errors, json_patch, strategic_patch
from unmoor.sim.apiserver.managed_fields import type_errors


def apply_patch(kind: str, old: JSON, body: Any, patch_type: PatchType) -> JSON:
    if patch_type == "json":
        return _check_type_meta(_apply_json_patch(old, body), old)
    if not isinstance(body, dict):
        raise _decode_error(type_errors.json_type_name(body), "map[string]interface {}")
    if patch_type == "merge":
        return _check_type_meta(json_patch.merge(old, body), old)
    try:
        return _check_type_meta(strategic_patch.merge(kind, old, body), old)
    except strategic_patch.BadDirectiveError as error:
        raise errors.bad_request(str(error)) from error
    except strategic_patch.StrategicPatchError as error:
        raise errors.new_error(500, "", str(error)) from error


def _apply_json_patch(old: JSON, body: Any) -> JSON:
    if not isinstance(body, list):
        raise _decode_error(type_errors.json_type_name(body), "[]handlers.jsonPatchOp")
    for operation in body:
        if not isinstance(operation, dict):
            raise _decode_error(type_errors.json_type_name(operation), "handlers.jsonPatchOp")
    if len(body) > json_patch.MAX_OPERATIONS:
        text = (
            "Request entity too large: The allowed maximum operations in a JSON patch is "
            f"{json_patch.MAX_OPERATIONS}, got {len(body)}"
        )
        raise errors.new_error(413, "RequestEntityTooLarge", text)
    try:
        result = json_patch.apply(old, body)
    except json_patch.JsonPatchError as error:
        raise errors.json_patch_failed() from error
    if not isinstance(result, dict):
        raise errors.json_patch_failed()
    return result


def _check_type_meta(result: JSON, old: JSON) -> JSON:
    """Reject a change of kind or apiVersion, and restore them if the patch removed them."""
    for name in ("kind", "apiVersion"):
        got, want = result.get(name), old.get(name)
        if got == want:
            continue
        if got:
            raise errors.invalid_patch_result(f"{errors.format_value(got)}: {name} must be {want}")
        result = {**result, name: want}
    return result


def _decode_error(json_type: str, go_type: str) -> ApiError:
    text = f"json: cannot unmarshal {json_type} into Go value of type {go_type}"
    return errors.bad_request(f"error decoding patch: {text}")
