"""Shared setup for the components tests."""

from unmoor.sim.faults.injectors import ApiFaults

API_FAULTS = ApiFaults(
    lost_request=(1, 20),
    lost_answer=(1, 20),
    conflict=(1, 20),
    too_many=(1, 20),
    server_error=(1, 20),
    slow=(1, 20),
    watch_cut=(1, 20),
    watch_expired=(1, 20),
    watch_late=(1, 20),
)
