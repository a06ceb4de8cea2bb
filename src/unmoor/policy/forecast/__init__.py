"""What will happen to the nodes that are due, for the reports and for the controller's warnings.

``node_holds`` lists everything that keeps each node, and ``blockers`` the workloads behind that.
``estimate`` says when a rollout ends, from the ``round_length``, and ``deadlines`` whether that is
early enough.
``ending_waits`` names the nodes whose workloads may soon go below their floors.
Nothing here decides on a command.
"""
