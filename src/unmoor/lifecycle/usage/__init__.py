"""Measures what each NodePool costs and evicts, and keeps the daily record of that.

DaemonSet and static pods are left out of the requests, the evictions and the downtime. Spend uses
the controller's prices for as long as each Node exists, without commitments.

An observing or acting controller measures every NodePool, and adds the sums to the ConfigMap
``unmoor-record`` in its namespace every five minutes (``timing.recordInterval``). If an observer
and an acting controller share a namespace, each minute is counted once. The same figures are
metrics, such as ``unmoor_nodepool_spend_usd_total`` and ``unmoor_nodepool_evictions_total``.

- The record keeps the last 90 recorded dates, in UTC. With more than 20 pools it may keep fewer,
  to fit into the ConfigMap.
- Time without a controller is a gap, not a zero. A restart loses the minutes since the last write,
  and the rest of any outage that was going on.
- A damaged record is never overwritten. The controller keeps working, holds a day of measurements
  in memory, and raises an alert.
- A dump includes the record, and ``--anonymize`` replaces the names of its pools.
- Uninstalling leaves the ConfigMap, which you can delete with ``kubectl``.

RBAC cannot limit the creation of ConfigMaps to one name. On Kubernetes 1.30 and later, the chart
adds an admission policy that does. The files in ``deploy/`` do not have it.
"""
