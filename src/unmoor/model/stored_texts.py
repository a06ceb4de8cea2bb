"""Recognizes the texts that releases up to 0.7.0 stored in place of a field.

No other module draws a conclusion from a message of unmoor's own. Callers read the field first, and
come here only if it is missing. That is so in an old record, but also in a new one if the CRD has
not been upgraded, since the API server then drops the field. New records therefore keep these
texts.
"""

from __future__ import annotations

from unmoor.model.message import Message

UNTESTED_CANARY = "no pod is ready on a node that it launched"
"""The ``message`` of a result in ``status.health`` that now has ``untested``."""
OBSERVED_LEAD_IN = "observed only: "
"""Starts ``status.message`` of an observed command. The rest is now in ``status.cause``."""
FORBIDDEN_LIST = Message("forbidden", "grant deploy/rbac-reader.yaml")
"""Dumps store its text for a list that lacked permission."""


def is_untested_canary(health_message: str) -> bool:
    return health_message == UNTESTED_CANARY


def names_trigger(spec_reason: str, trigger: str) -> bool:
    """Return whether ``spec.reason`` starts with what is now in ``spec.trigger``."""
    return spec_reason.startswith(f"{trigger}; ")


def read_observed_cause(status_message: str) -> str:
    """Return why an observed command has ended."""
    return status_message.removeprefix(OBSERVED_LEAD_IN)


def has_given_up_recovery(status_message: str) -> bool:
    """Return whether a succeeded command has stopped waiting for its workloads.

    Before ``status.outcome`` recorded that, only such a command had a message.
    """
    return bool(status_message)


def read_list_error(text: str) -> Message:
    """Return the error of a list request, as a dump stores it. Only a refusal has a remedy."""
    return FORBIDDEN_LIST if text == str(FORBIDDEN_LIST) else Message(text)


def respell_price_book(name: str) -> str:
    """Return a price book's name in today's spelling. Annotations and JSON keep the older one."""
    name = name.replace(" +0 %", "")
    return name.replace("catalogue ", "catalog ").replace("spot assumed", "spot estimated")
