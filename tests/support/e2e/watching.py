"""Keeps the objects of a real control plane in a store, which costs less than polling."""

import asyncio
from contextlib import AsyncExitStack
from random import Random

from tests.support.controlplane import ControlPlane
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock


async def watch(stack: AsyncExitStack, plane: ControlPlane, store: Store, watched) -> KubeApi:
    """Keep these kinds in the store. Return the client once they have been listed."""
    access = config_loader.load(path=str(plane.kubeconfig))
    api = await stack.enter_async_context(KubeApi(access, clock=SystemClock(), random=Random(1)))
    informer = Informer(api, store, SystemClock(), jitter=Random(0).random)
    stack.callback(asyncio.create_task(informer.run(watched)).cancel)
    await informer.wait_synced()
    return api
