"""The kubelet configuration of NodePools and NodeClaims, and its validation."""

from msgspec import field

from unmoor.model import quantity
from unmoor.model.core.meta import Struct
from unmoor.model.resources import Quantities
from unmoor.model.validation import ErrorList

RESERVABLE = ("cpu", "memory", "ephemeral-storage", "pid")
"""The resources allowed in kubeReserved and systemReserved."""
EVICTION_SIGNALS = (
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
)
"""The signals allowed in evictionHard and evictionSoft."""
MAX_PERCENT = 100


class KubeletConfiguration(Struct):
    """Kubelet arguments. Quantities, percentages and durations are not parsed."""

    cluster_dns: tuple[str, ...] = field(default=(), name="clusterDNS")
    container_runtime: str | None = None
    max_pods: int | None = None
    pods_per_core: int | None = None
    system_reserved: dict[str, str | int | float] = field(default_factory=dict)
    kube_reserved: dict[str, str | int | float] = field(default_factory=dict)
    eviction_hard: dict[str, str] = field(default_factory=dict)
    eviction_soft: dict[str, str] = field(default_factory=dict)
    eviction_soft_grace_period: dict[str, str] = field(default_factory=dict)
    eviction_max_pod_grace_period: int | None = None
    image_gc_high_threshold_percent: int | None = field(
        default=None, name="imageGCHighThresholdPercent"
    )
    image_gc_low_threshold_percent: int | None = field(
        default=None, name="imageGCLowThresholdPercent"
    )
    cpu_cfs_quota: bool | None = field(default=None, name="cpuCFSQuota")


def check(errs: ErrorList, path: str, kubelet: KubeletConfiguration) -> None:
    remedy = "use zero or more"
    errs.check_min(f"{path}.maxPods", kubelet.max_pods, 0, remedy)
    errs.check_min(f"{path}.podsPerCore", kubelet.pods_per_core, 0, remedy)
    grace_s = kubelet.eviction_max_pod_grace_period
    errs.check_min(f"{path}.evictionMaxPodGracePeriod", grace_s, 0, remedy)
    _check_reserved(errs, f"{path}.kubeReserved", kubelet.kube_reserved)
    _check_reserved(errs, f"{path}.systemReserved", kubelet.system_reserved)
    _check_thresholds(errs, f"{path}.evictionHard", kubelet.eviction_hard)
    _check_thresholds(errs, f"{path}.evictionSoft", kubelet.eviction_soft)
    _check_soft_eviction(errs, path, kubelet)
    _check_image_gc(errs, path, kubelet)


def _check_reserved(errs: ErrorList, path: str, reserved: Quantities) -> None:
    for name, value in reserved.items():
        if name in RESERVABLE:
            errs.check_amount(f"{path}.{name}", name, value)
        else:
            remedy = f"use only {', '.join(RESERVABLE)}"
            errs.add(f"{path}.{name}", value, "this resource cannot be reserved", remedy)


def _check_thresholds(errs: ErrorList, path: str, thresholds: dict[str, str]) -> None:
    for signal, value in thresholds.items():
        _check_signal(errs, path, signal, value)
        if value.endswith("%"):
            if not is_percentage(value):
                errs.add(f"{path}.{signal}", value, "invalid percentage", "use 0% to 100%")
        elif not quantity.is_quantity(value):
            remedy = "use a percentage or a quantity, e.g. 5% or 100Mi"
            errs.add(f"{path}.{signal}", value, "invalid threshold", remedy)
        elif quantity.parse(value) < 0:
            errs.add(f"{path}.{signal}", value, "must not be negative", "use zero or more")


def _check_signal(errs: ErrorList, path: str, signal: str, value: str) -> None:
    if signal not in EVICTION_SIGNALS:
        remedy = f"use only {', '.join(EVICTION_SIGNALS)}"
        errs.add(f"{path}.{signal}", value, "unknown eviction signal", remedy)


def is_percentage(value: str) -> bool:
    """True for a decimal number from 0 to 100, followed by "%"."""
    try:
        nano = quantity.parse(value.removesuffix("%"))
    except quantity.QuantityError:
        return False
    is_plain = all(letter in "0123456789." for letter in value.removesuffix("%"))
    return is_plain and nano <= MAX_PERCENT * quantity.NANO


def _check_soft_eviction(errs: ErrorList, path: str, kubelet: KubeletConfiguration) -> None:
    """The kubelet needs a grace period for each soft threshold, and vice versa."""
    soft, grace = kubelet.eviction_soft, kubelet.eviction_soft_grace_period
    for signal, value in grace.items():
        where = f"{path}.evictionSoftGracePeriod"
        _check_signal(errs, where, signal, value)
        errs.check_duration(f"{where}.{signal}", value)
        if signal not in soft:
            remedy = "set both, or remove this"
            errs.add(f"{where}.{signal}", value, "this signal is missing from evictionSoft", remedy)
    for signal, value in soft.items():
        if signal not in grace:
            problem = "this signal is missing from evictionSoftGracePeriod"
            errs.add(f"{path}.evictionSoft.{signal}", value, problem, "set both, or remove this")


def _check_image_gc(errs: ErrorList, path: str, kubelet: KubeletConfiguration) -> None:
    high, low = kubelet.image_gc_high_threshold_percent, kubelet.image_gc_low_threshold_percent
    errs.check_range(f"{path}.imageGCHighThresholdPercent", high, 0, MAX_PERCENT)
    errs.check_range(f"{path}.imageGCLowThresholdPercent", low, 0, MAX_PERCENT)
    if high is not None and low is not None and high < low:
        problem = f"must not be below imageGCLowThresholdPercent ({low})"
        errs.add(
            f"{path}.imageGCHighThresholdPercent",
            high,
            problem,
            "raise it, or lower the low threshold",
        )
