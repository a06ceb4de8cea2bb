"""Which node would a default kube-scheduler choose for one pod? Its filters and its scores.

The embedded scheduler binds by it, and a plan predicts by it where evicted pods land.

May import: the oracle's own words and judgements.
Must not: bind, or know a filter that the oracle does not know.
"""
