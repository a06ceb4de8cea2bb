"""Conformance cases in which no node is filtered. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import node, pod


def gated_pod_is_not_scheduled() -> ConformanceCase:
    gates = [{"name": "example.com/quota"}]
    return ConformanceCase([node("a")], pod(schedulingGates=gates), "", "SchedulingGated")


def empty_cluster_fits_no_pod() -> ConformanceCase:
    return ConformanceCase([], pod(), "", "no nodes available to schedule pods")
