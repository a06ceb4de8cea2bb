"""The JSON Schema of ``unmoor plan -o json``, from the types that it is written by."""

import json

import msgspec

from unmoor.lifecycle.planning.document import Plan

HEAD = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "$comment": "Generated from lifecycle/planning/document.py. Do not edit: `make docs`.",
}


def text() -> str:
    return json.dumps(HEAD | msgspec.json.schema(Plan), indent=1) + "\n"
