"""What unmoor is doing, and why nothing happens, for ``unmoor status`` and the live page.

It simulates only to find the cause of a symptom, so it does not tell where the pods of a node would
go, or whether that would save money. ``explain`` and ``plan`` do that.

``report`` builds the ``schema`` from the controllers that ``setup`` finds, the problems that
``symptoms`` lists and the holds that ``groups`` sums up. ``limits`` adds the nodes whose pool has
no room for a replacement, and ``drains`` what the drains of other clients wait for.

Among the problems, an error is listed within two minutes, and a plain wait after five to ten. A
workload that has been broken for over a day stays out of the headline.

Holds of the cluster or a pool come first, then those of nodes that must be replaced.
"""
