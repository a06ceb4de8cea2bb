"""CEL expressions that compute ``maxPods`` and the reserved resources for each instance type."""

from collections.abc import Mapping
from functools import lru_cache
from math import ceil, isfinite
from typing import Any

import msgspec

from unmoor.model import cel_library
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.resources import CPU, MEMORY

MAX_PODS = "maxPods"
VARIABLES = ("vcpus", "memory_mib", "default_enis", "ips_per_eni", "max_pods", "instance_type")
MAX_EXPRESSION_CHARS = 1_024
_FUNCTIONS = {"min": min, "max": max}
_UNITS = {CPU: (10, "m"), MEMORY: (16, "Mi"), "pid": (1, "")}
"""The multiple that a reserved amount is rounded up to, and its unit, by resource."""
_MIB = 2**20


class ExpressionError(ValueError):
    """An expression is invalid, or has no usable result for an instance type."""


def is_supported(path: str) -> bool:
    """Check whether an expression can be evaluated at a path such as ``kubeReserved.cpu``."""
    return path == MAX_PODS or path.partition(".")[2] in _UNITS


@lru_cache(256)
def compile_expression(text: str) -> Any:
    """Return the compiled program. Raises ExpressionError."""
    if len(text) > MAX_EXPRESSION_CHARS:
        raise ExpressionError(f"longer than {MAX_EXPRESSION_CHARS} characters")
    try:
        program = cel_library.compile_program(text)
    except ValueError:
        raise ExpressionError("neither a valid amount nor a CEL expression") from None
    # This also rules out loops, whose variables are not in the list.
    if unknown := sorted(set(program.references()["variables"]) - set(VARIABLES)):
        raise ExpressionError(f"unknown variable {unknown[0]}")
    return program


def apply_expressions(
    kubelet: KubeletConfiguration, expressions: Mapping[str, str], variables: Mapping[str, Any]
) -> KubeletConfiguration:
    """Return the configuration with the result of each expression. Raises ExpressionError.

    The variable ``max_pods`` starts as the type's default. The reservations see the configured
    value.
    """
    max_pods = kubelet.max_pods
    if MAX_PODS in expressions:
        max_pods = int(_evaluate(expressions[MAX_PODS], variables))
    if max_pods is not None:
        variables = {**variables, "max_pods": max_pods}
    reserved = {
        "kubeReserved": dict(kubelet.kube_reserved),
        "systemReserved": dict(kubelet.system_reserved),
    }
    for path, text in expressions.items():
        section, _, resource = path.partition(".")
        if resource not in _UNITS:
            continue
        amount, (step, unit) = _evaluate(text, variables), _UNITS[resource]
        if resource == MEMORY and amount > max(variables["memory_mib"], _MIB):
            amount /= _MIB  # Too large to be MiB: the first version of this feature used bytes.
        reserved[section][resource] = f"{ceil(amount / step) * step}{unit}"
    return msgspec.structs.replace(
        kubelet,
        max_pods=max_pods,
        kube_reserved=reserved["kubeReserved"],
        system_reserved=reserved["systemReserved"],
    )


def _evaluate(text: str, variables: Mapping[str, Any]) -> float:
    program = compile_expression(text)
    try:
        result = program.execute({**variables, **_FUNCTIONS})
    except Exception as error:  # noqa: BLE001 - the library has no common base class
        raise ExpressionError(str(error)) from None
    if type(result) not in {int, float} or not isfinite(result) or result < 0:
        raise ExpressionError(f"the result {result!r} is not a non-negative number")
    return float(result)
