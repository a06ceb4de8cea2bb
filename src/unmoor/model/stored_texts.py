"""Recognizes the texts that releases up to 0.7.0 stored in place of a field.

No other module draws a conclusion from a message of unmoor's own. These functions run once, when a
Disruption or a dump is read, so that decisions see only the fields.
"""

from unmoor.model.message import Message

FORBIDDEN_LIST = Message("forbidden", "grant deploy/rbac-reader.yaml")
"""Dumps store its text for a list that lacked permission."""


def is_untested_canary(health_message: str) -> bool:
    return health_message == "no pod is ready on a node that it launched"


def read_trigger(spec_reason: str) -> str:
    """Return why the nodes were due. The last clause says what the command does."""
    return spec_reason.rpartition("; ")[0]


def read_observed_cause(status_message: str) -> str:
    """Return why an observed command has ended."""
    return status_message.removeprefix("observed only: ")


def read_list_error(text: str) -> Message:
    """Return the error of a list request, as a dump stores it. Only a refusal has a remedy."""
    return FORBIDDEN_LIST if text == str(FORBIDDEN_LIST) else Message(text)


def respell_price_book(name: str) -> str:
    """Return a price book's name in today's spelling. Annotations and JSON keep the older one."""
    name = name.replace(" +0 %", "")
    return name.replace("catalogue ", "catalog ").replace("spot assumed", "spot estimated")
