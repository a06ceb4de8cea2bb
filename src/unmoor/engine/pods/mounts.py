"""Predicts the mount pods that a node gets together with a pod that uses their volumes.

A node has one for each volume, however many pods use it. It is expected to be like the newest mount
pod of that volume, or else like the newest one of the driver.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from unmoor.engine.pods.requests import pod_requests
from unmoor.model.core.meta import with_meta
from unmoor.model.core.mount_pods import DRIVERS, Mount
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.memo import memoize
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View


class MountPod(NamedTuple):
    """A mount pod that a volume needs on its node. ``requests`` are pairs, so it can be hashed."""

    mount: Mount
    requests: tuple[tuple[str, int], ...]


@memoize(PODS)
def get_samples(view: View) -> Mapping[Mount, Pod]:
    """Return the newest mount pod of each volume, and under the volume "" that of each driver."""
    samples = {}
    for pod in sorted(view.mount_pods(), key=lambda pod: pod.created_at):
        if mount := pod.mount:
            samples[mount] = samples[Mount(mount.driver, "")] = pod
    return samples


@memoize(PODS)
def get_sizes(view: View) -> Mapping[Mount, tuple[tuple[str, int], ...]]:
    """Return the requests of ``get_samples``, which is all that a simulation reads of them."""
    sizes = {}
    for mount, pod in get_samples(view).items():
        with suppress(QuantityError):
            sizes[mount] = tuple(sorted(pod_requests(pod).items()))
    return sizes


def predict(view: View, driver: str, *volume_ids: str) -> MountPod | None:
    """Return the mount pod of the volume that has these IDs, if its driver is known to use any."""
    sizes = get_sizes(view)
    if (usual := sizes.get(Mount(driver, ""))) is None:
        return None
    options = [Mount(driver, volume) for volume in volume_ids if volume]
    mount = next((option for option in options if option in sizes), options[0])
    return MountPod(mount, sizes.get(mount, usual))


def build_copy(view: View, mount: Mount) -> Pod:
    """Return the sample for a mount that ``predict`` has returned, marked with its volume."""
    samples = get_samples(view)
    sample = samples.get(mount) or samples[Mount(mount.driver, "")]
    key = next(driver.volume_key for driver in DRIVERS if driver.name == mount.driver)
    return with_meta(sample, annotations=sample.metadata.annotations | {key: mount.volume})


def list_mounted(pods: Iterable[Pod]) -> frozenset[Mount]:
    """Return what the mount pods among these pods can mount for a further pod."""
    live = (pod for pod in pods if pod.mount and not (pod.is_deleting or pod.is_terminal))
    return frozenset(filter(None, (pod.mount for pod in live)))
