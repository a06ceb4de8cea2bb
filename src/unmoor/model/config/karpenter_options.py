"""The options of Karpenter's own controller that matter to unmoor, read from its Deployment."""

from collections.abc import Mapping

import msgspec

from unmoor.model.core.meta import JSON, without_nulls

NAME = "karpenter"
NAME_LABEL = "app.kubernetes.io/name"
RESPECT, IGNORE = "Respect", "Ignore"
PREFERENCE_POLICIES = (RESPECT, IGNORE)
_CONTAINER = "controller"
_GATES, _POLICY = "FEATURE_GATES", "PREFERENCE_POLICY"
_SCHEDULER_CONFIG = "SCHEDULER_CONFIG"
_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


class KarpenterOptions(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Feature gates and other options. One that unmoor follows is None if it is not known."""

    spot_to_spot: bool | None = None
    node_overlay: bool | None = None
    capacity_buffer: bool | None = None
    preference_policy: str | None = None
    predicts_requests: bool = False
    has_scheduler_config: bool = False


class _Variable(msgspec.Struct, rename="camel"):
    name: str = ""
    value: str | None = None
    value_from: object = None


class _Container(msgspec.Struct, rename="camel"):
    name: str = ""
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: tuple[_Variable, ...] = ()
    env_from: tuple[object, ...] = ()


def is_karpenter(name: str, labels: Mapping[str, str]) -> bool:
    """Return whether a Deployment runs Karpenter. Its chart sets the label under any name."""
    return NAME in {name, labels.get(NAME_LABEL)}


def read_options(deployment: JSON) -> KarpenterOptions | None:
    """Return the options, or None if the Deployment shows none, as after ``unmoor dump``."""
    try:
        listed = without_nulls(deployment)["spec"]["template"]["spec"]["containers"]
        containers = msgspec.convert(listed, list[_Container])
    except LookupError, TypeError, msgspec.ValidationError:
        return None
    container = min(containers, key=lambda c: c.name != _CONTAINER, default=_Container())
    if not (container.env or container.args or container.command):
        return None
    policy = _read_option(container, _POLICY)
    policy = RESPECT if policy == "" else policy
    # A document is often read from a ConfigMap, so it is enough that the container names it.
    is_referenced = any(v.name == _SCHEDULER_CONFIG and v.value_from for v in container.env)
    config = _read_option(container, _SCHEDULER_CONFIG) or ""
    options = KarpenterOptions(
        preference_policy=policy if policy in PREFERENCE_POLICIES else None,
        has_scheduler_config=is_referenced or config.strip() not in {"", "{}"},
    )
    if (text := _read_option(container, _GATES)) is None:
        return options
    pairs = (pair.partition("=") for pair in text.split(","))
    gates = {name.strip(): _BOOLEANS.get(value.strip().lower()) for name, _, value in pairs}
    return msgspec.structs.replace(
        options,
        spot_to_spot=gates.get("SpotToSpotConsolidation", False),
        node_overlay=gates.get("NodeOverlay", False),
        # To drop a buffer's room by mistake would be worse than to keep it.
        capacity_buffer=gates.get("CapacityBuffer"),
        predicts_requests=bool(gates.get("PredictionEnabled")),
    )


def _read_option(container: _Container, variable: str) -> str | None:
    """Return "" if the option is not set, and None if its value comes from another object.

    A flag overrides the variable, and of several the last one counts.
    """
    values: list[str | None] = [None if container.env_from else ""]
    values += [entry.value for entry in container.env if entry.name == variable]
    flag, words = variable.lower().replace("_", "-"), (*container.command, *container.args)
    for word, following in zip(words, (*words[1:], None), strict=False):
        name, has_value, value = word.partition("=")
        if name in {f"-{flag}", f"--{flag}"}:
            values.append(value if has_value else following)
    return None if values[-1] is None or "$(" in values[-1] else values[-1]
