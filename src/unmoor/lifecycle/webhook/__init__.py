"""Acts on the answers of the eviction webhook, outside its requests.

``controller`` stores a drain's wait on the node, surges the pods that were refused, and ends the
surges whose client has given up. ``reports`` has the event and the metric of an answer.
``downtime`` measures how long a workload stays below its floor after an eviction.
``departures`` has the record of each pod that leaves a drained node, and ``prevented`` the outages
that the refusals have prevented.
"""
