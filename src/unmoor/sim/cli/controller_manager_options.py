"""Command-line options of the simulated cluster's kube-controller-manager."""

from collections.abc import Callable
from typing import Any

import click

lazy from unmoor.policy.shutdown import controller_manager
lazy from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions

_OPTIONS = (
    click.option(
        "--disable-force-detach-on-timeout",
        is_flag=True,
        help="As in kube-controller-manager: a volume that an unhealthy node has not unmounted "
        "after 6 minutes stays attached, until the node gets the out-of-service taint.",
    ),
    click.option(
        "--terminated-pod-gc-threshold",
        type=int,
        default=12_500,
        show_default=True,
        help=(
            "As in kube-controller-manager: the number of terminated pods to keep. 0 or less keeps "
            "all."
        ),
    ),
    click.option(
        "--feature-gates",
        default="",
        metavar="NAME=BOOL",
        help=(
            "With NodeOutOfServiceVolumeDetach=false, the out-of-service taint neither "
            "force-deletes pods nor detaches volumes."
        ),
    ),
)


def controller_manager_options(command: Callable[..., None]) -> Callable[..., None]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def pop_controller_manager_options(kwargs: dict[str, Any]) -> ControllerManagerOptions:
    """Remove the controller manager's options from ``kwargs`` and parse them."""
    gate, is_enabled = controller_manager.OUT_OF_SERVICE_GATE, True
    for pair in filter(None, kwargs.pop("feature_gates").split(",")):
        name, _, value = (part.strip() for part in pair.partition("="))
        if name != gate or value.lower() not in {"true", "false"}:
            raise click.BadParameter(
                f"invalid value {pair!r}: expected {gate}=true or {gate}=false",
                param_hint="--feature-gates",
            )
        is_enabled = value.lower() == "true"
    return controller_manager.ControllerManagerOptions(
        terminated_pod_gc_threshold=kwargs.pop("terminated_pod_gc_threshold"),
        disable_force_detach_on_timeout=kwargs.pop("disable_force_detach_on_timeout"),
        node_out_of_service_volume_detach=is_enabled,
    )
