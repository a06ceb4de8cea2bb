"""Hands a command to the running controller, and follows its Disruption to the end.

Must not: write anything but that one object.
"""

from __future__ import annotations

from http import HTTPStatus

from unmoor.app.applying.target import POLL_S, Target
from unmoor.app.cli.command import Failure
from unmoor.lifecycle.effects import Create
from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.runtime.ports import ApiError, Unreachable


async def submit(target: Target, commit: Create, digest: str) -> None:
    """Create the Disruption. Its name follows from its nodes, so it cannot be there twice."""
    meta = commit.body["metadata"] | {"annotations": {names.PLAN: digest}}
    try:
        await target.api.create(commit.ref, commit.body | {"metadata": meta})
    except ApiError as error:
        if error.reason != "AlreadyExists":
            raise
        target.say(f"{commit.ref} has just been created by somebody else")


async def _ended(target: Target, name: str) -> Disruption:
    while True:
        try:
            found = await target.get(DISRUPTIONS, name)
        except (ApiError, Unreachable) as error:
            if isinstance(error, ApiError) and error.code < HTTPStatus.TOO_MANY_REQUESTS:
                raise
            target.say(f"disruption/{name} cannot be read, trying again: {error}")
        else:
            if found is None or found.is_deleting:
                raise Failure(f"disruption/{name} was deleted")
            target.say(f"disruption/{name} is {found.phase}")
            if not found.is_running:
                return found
        await target.clock.sleep(POLL_S)


async def follow(target: Target, name: str) -> None:
    """Wait for its end. Raises Failure unless all nodes went and the moved pods are ready."""
    found = await _ended(target, name)
    why = [found.status.message] if found.status.message else []
    why += [f"node {node} stays: {one.message}" for node, one in found.status.left_out.items()]
    if why or found.phase is not DisruptionPhase.SUCCEEDED:
        raise Failure(f"disruption/{name} did not go as planned ({found.phase})", why)
