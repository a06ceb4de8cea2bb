"""Answers what a pod belongs to, and how that workload is doing.

| subject | modules |
|---|---|
| what each kind of owner can spare | ``owners`` |
| a pod's workload, which replicas serve, and whether new pods start | ``workload_health`` |
| a pod's Deployment | ``deployments`` |
| which members a StatefulSet's update deletes next | ``stateful_updates`` |
| whether a replacement runs its DaemonSets yet | ``daemon_readiness`` |
| which pods depend on others | ``pod_constraints``, ``pod_groups`` |
"""
