"""Parses and validates query parameters into list, write and delete options."""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError, DeleteOptions, Query
from unmoor.sim.apiserver import delete, errors
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.options import FieldValidation

MAX_MANAGER_CHARS = 128
MAX_INT64 = 2**63 - 1
VERSION_MATCHES = ("Exact", "NotOlderThan", "")
FIELD_VALIDATIONS = ("", "Ignore", "Strict", "Warn")
RETRY_AFTER_S = 1
_NUMBER = re.compile("[+-]?[0-9]+")


def parse_bool(query: Mapping[str, str], name: str) -> bool:
    """Parse a boolean. As in kube-apiserver, anything but "false" or "0" is true."""
    return name in query and query[name].lower() not in {"false", "0"}


def parse_int(query: Mapping[str, str], name: str) -> int | None:
    text = query.get(name, "")
    if not text:
        return None
    if not _NUMBER.fullmatch(text):
        raise errors.bad_request(f'strconv.ParseInt: parsing "{text}": invalid syntax')
    value = int(text) if len(text) < 32 else MAX_INT64 + 1  # noqa: PLR2004
    if abs(value) > MAX_INT64:
        raise errors.bad_request(f'strconv.ParseInt: parsing "{text}": value out of range')
    return value


class ListOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a list or watch (metav1.ListOptions)."""

    query: Query
    is_watch: bool
    limit: int
    continue_token: str
    version: str
    match: str
    allow_bookmarks: bool
    send_initial_events: bool
    """Start the watch with the existing objects, followed by a bookmark."""
    timeout_s: int | None


def parse_list_options(query: Mapping[str, str], namespace: str, name: str = "") -> ListOptions:
    fields = query.get("fieldSelector", "")
    if name:
        fields = f"metadata.name={name}"
    is_watch = parse_bool(query, "watch")
    options = ListOptions(
        query=Query(namespace=namespace, labels=query.get("labelSelector", ""), fields=fields),
        is_watch=is_watch,
        limit=max(parse_int(query, "limit") or 0, 0),
        continue_token=query.get("continue", ""),
        version=query.get("resourceVersion", ""),
        match=query.get("resourceVersionMatch", ""),
        allow_bookmarks=parse_bool(query, "allowWatchBookmarks"),
        send_initial_events=parse_bool(query, "sendInitialEvents"),
        timeout_s=parse_int(query, "timeoutSeconds"),
    )
    causes = _validate_list_options(options, has_initial="sendInitialEvents" in query)
    if causes:
        raise errors.invalid_options("ListOptions", causes)
    return options


def _validate_list_options(opts: ListOptions, *, has_initial: bool) -> list[StatusCause]:
    causes = []
    if opts.match not in VERSION_MATCHES:
        causes.append(errors.unsupported_value("resourceVersionMatch", opts.match, VERSION_MATCHES))
    if has_initial:
        if not opts.is_watch:
            text = "sendInitialEvents is forbidden for list"
            causes.append(errors.forbidden_field("sendInitialEvents", text))
        elif opts.match != "NotOlderThan":
            text = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"
            causes.append(errors.forbidden_field("resourceVersionMatch", text))
    elif opts.match:
        if opts.is_watch:
            text = (
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
            )
            causes.append(errors.forbidden_field("resourceVersionMatch", text))
        elif opts.continue_token:
            text = "resourceVersionMatch is forbidden when continue is provided"
            causes.append(errors.forbidden_field("resourceVersionMatch", text))
        elif not opts.version:
            text = "resourceVersionMatch is forbidden unless resourceVersion is provided"
            causes.append(errors.forbidden_field("resourceVersionMatch", text))
        elif opts.match == "Exact" and opts.version == "0":
            text = 'resourceVersionMatch "exact" is forbidden for resourceVersion "0"'
            causes.append(errors.forbidden_field("resourceVersionMatch", text))
    return causes


def check_resource_version(options: ListOptions, current: str) -> None:
    """Raise if a list's resourceVersion is malformed, in the future or expired."""
    version = options.version
    if not version or options.continue_token:
        return
    if not (version.isascii() and version.isdigit()) or int(version) > MAX_INT64:
        text = f'strconv.ParseUint: parsing "{version}": invalid syntax'
        raise errors.bad_request(str(errors.invalid_value("resourceVersion", version, text)))
    if int(version) > int(current):
        raise too_large_version_error(version, current)
    if options.match == "Exact" and version != current:
        raise errors.expired("The provided resource version is too old.")


def too_large_version_error(version: str, current: str) -> ApiError:
    cause = StatusCause("ResourceVersionTooLarge", "Too large resource version")
    text = f"Too large resource version: {version}, current: {current}"
    return errors.new_error(504, "Timeout", text, {"causes": [cause.to_json()]}, RETRY_AFTER_S)


class WriteOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a write (metav1.CreateOptions and similar)."""

    dry_run: bool = False
    manager: str = ""
    force: bool | None = None
    validation: FieldValidation = "Warn"


def parse_write_options(query: Any, options_kind: str) -> WriteOptions:
    """Parse write options. ``options_kind``, such as CreateOptions, is used in errors."""
    dry_run = query.getall("dryRun", [])
    causes = [errors.unsupported_value("dryRun", dry_run, ("All",)) for d in dry_run if d != "All"]
    manager = query.get("fieldManager", "")
    if len(manager) > MAX_MANAGER_CHARS:
        text = f"may not be more than {MAX_MANAGER_CHARS} bytes"
        causes.append(StatusCause("FieldValueTooLong", f"Too long: {text}", "fieldManager"))
    elif not manager.isprintable():
        text = "should only contain printable characters"
        causes.append(errors.invalid_value("fieldManager", manager, text))
    validation = query.get("fieldValidation", "")
    if validation not in FIELD_VALIDATIONS:
        causes.append(errors.unsupported_value("fieldValidation", validation, FIELD_VALIDATIONS))
    if causes:
        raise errors.invalid_options(options_kind, causes)
    return WriteOptions(
        dry_run=bool(dry_run),
        manager=manager,
        force=parse_bool(query, "force") if "force" in query else None,
        validation=validation or "Warn",
    )


def parse_delete_options(query: Any, body: Any) -> DeleteOptions:
    """Parse DeleteOptions from the body, or from the query if there is no body."""
    if not body:
        body = _delete_options_from_query(query)
    if not isinstance(body, dict):
        raise errors.bad_request("the body of a DELETE must be a DeleteOptions object")
    kind = body.get("kind") or "DeleteOptions"
    if kind != "DeleteOptions":
        text = "cannot be handled as a DeleteOptions"
        raise errors.bad_request(f"converting (v1.{kind}) to (v1.DeleteOptions): {text}")
    _check_delete_option_types(body)
    dry_run = body.get("dryRun") or ()
    if any(directive != "All" for directive in dry_run):
        raise errors.invalid_options(
            "DeleteOptions", [errors.unsupported_value("dryRun", dry_run, ("All",))]
        )
    orphan = body.get("orphanDependents")
    if orphan is not None:
        if body.get("propagationPolicy"):
            text = "orphanDependents and deletionPropagation cannot be both set"
            raise errors.invalid_options(
                "DeleteOptions", [errors.invalid_value("propagationPolicy", "", text)]
            )
        body = {**body, "propagationPolicy": "Orphan" if orphan else "Background"}
    return delete.parse_delete_options(body)


def _delete_options_from_query(query: Any) -> JSON:
    body: JSON = {}
    if query.get("propagationPolicy"):
        body["propagationPolicy"] = query["propagationPolicy"]
    grace_s = parse_int(query, "gracePeriodSeconds")
    if grace_s is not None:
        body["gracePeriodSeconds"] = grace_s
    if query.getall("dryRun", []):
        body["dryRun"] = query.getall("dryRun")
    if "orphanDependents" in query:
        body["orphanDependents"] = parse_bool(query, "orphanDependents")
    return body


_DELETE_OPTION_TYPES: dict[str, type] = {
    "gracePeriodSeconds": int,
    "preconditions": dict,
    "propagationPolicy": str,
    "orphanDependents": bool,
    "dryRun": list,
}


def _check_delete_option_types(body: JSON) -> None:
    for name, type_ in _DELETE_OPTION_TYPES.items():
        value = body.get(name)
        is_valid = isinstance(value, type_) and (type_ is bool or not isinstance(value, bool))
        if value is not None and not is_valid:
            text = f"json: cannot unmarshal into Go struct field DeleteOptions.{name}"
            raise errors.bad_request(text)
    for name, value in (body.get("preconditions") or {}).items():
        if value is not None and not isinstance(value, str):
            text = f"json: cannot unmarshal into Go struct field Preconditions.preconditions.{name}"
            raise errors.bad_request(text)
