"""Decides on the evictions of other clients, as a PDB whose value is the workload's floor.

``answer`` admits or refuses one request, and ``reports`` has its event and its metric.
``external_drain`` describes the client's drain for the table, from what the webhook has seen and
stored. Between the requests, ``refused_pods`` surges the pods that were refused.

``held_drains`` lists the drains that wait. ``departures`` has the record of each pod that leaves,
``downtime`` measures how long a workload stays below its floor, and ``prevented`` counts the
outages that the refusals have prevented.
"""
