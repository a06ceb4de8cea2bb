"""Seeded traces: the workloads of a cluster, and how they scale and deploy over time.

``generator`` draws a trace as plain data, and its constants and ``PROFILES`` have the shares and
rates. ``objects`` turns it into manifests and API calls, which are the same for a simulated and a
real cluster. ``spot_market`` does both for spot prices and interruptions.

Each NodePool of the cluster has ``consolidateAfter: 1m`` and a budget of 10%. The model of
Karpenter provisions its workloads with consolidation off. The seed decides the workloads, their
events, the spot market and the starting hour.

The pod sizes of ``openb`` come from the openb production trace (Alibaba, 2023), without its GPUs.
The shares, prices and rates are assumptions, not measurements of real clusters.
"""
