"""Reads a plan file and validates it, without contacting a cluster."""

from typing import IO

import msgspec
from msgspec.structs import replace

from unmoor.analysis.plan.schema import API_VERSION, PlanCommand, PlanDocument, matches_digest
from unmoor.errors import Failure
from unmoor.inputs.documents import load_document
from unmoor.inputs.files import MAX_DOCUMENT_BYTES, LimitError, read_bytes, to_text
from unmoor.model import resources
from unmoor.model.requirement import Requirements

REMEDY = "create a new one with `unmoor plan -o json`"


def read_plan_file(stream: IO[bytes]) -> PlanDocument:
    """Read a file or standard input. Raises Failure."""
    name = getattr(stream, "name", "standard input")
    try:
        return read_plan(read_bytes(stream.read, MAX_DOCUMENT_BYTES), name)
    except LimitError as error:
        raise Failure(f"{name}: {error}") from None


def read_plan(text: bytes, name: str) -> PlanDocument:
    """Decode the content of the file ``name``. Raises Failure."""
    try:
        document = load_document(to_text(text))
        plan = msgspec.convert(document, PlanDocument)
        problem = _validate(plan, document)
    except (msgspec.MsgspecError, ValueError) as error:
        raise Failure(f"{name} is not a plan: {error}; {REMEDY}") from None
    if problem:
        raise Failure(f"{name} {problem}; {REMEDY}")
    return replace(plan, commands=tuple(map(_convert_command, plan.commands)))


def _convert_command(command: PlanCommand) -> PlanCommand:
    """Plans without the field ``isRepack`` show a repack only by its several replacements."""
    if command.method == "consolidation" and len(command.replacements) > 1:
        return replace(command, is_repack=True)
    return command


def _validate(plan: PlanDocument, document: object) -> str:
    if (plan.api_version, plan.kind) != (API_VERSION, "Plan"):
        return f"is a {plan.kind!r} of {plan.api_version!r}, not a Plan of {API_VERSION}"
    if not matches_digest(plan, document):
        return "does not match its digest: it was edited, or created by another version of unmoor"
    if plan.what_if:
        return (
            f"is a what-if plan ({', '.join(plan.what_if)}) and does not describe the actual "
            "cluster"
        )
    if not plan.is_safe:
        return "was created from incomplete input (isSafe is false)"
    for index, command in enumerate(plan.commands):
        if not command.nodes or sorted(set(command.nodes)) != sorted(
            ref.name for ref in command.node_refs
        ):
            return f"is inconsistent: commands[{index}].nodes and .nodeRefs differ or are empty"
        staying = [drain.node_ref.name for drain in command.partial_drains or ()]
        if staying and not command.is_repack:
            return f"is inconsistent: commands[{index}] has partialDrains without isRepack"
        if len({*staying} - {*command.nodes}) < len(staying):
            return f"is inconsistent: commands[{index}] repeats a node in partialDrains"
        for replacement in command.replacements:
            Requirements.from_api(replacement.requirements)
            resources.parse_resources(replacement.requests)
    return ""
