"""Beside Karpenter, the controller follows the options in Karpenter's Deployment."""

import asyncio

import msgspec

from tests.support.app.v1_dumps import SPOT_TO_SPOT, karpenter_deployment
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import kinds
from unmoor.runtime.cache.store import Store
from unmoor.runtime.karpenter_options import RETRY_S, KarpenterOptionsReader
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ApiError

KARPENTER = kinds.DEPLOYMENTS.ref("prod-karpenter", "kube-system")


async def install(cluster):
    cluster.server.create(KARPENTER, karpenter_deployment(SPOT_TO_SPOT, KARPENTER.name))
    await cluster.until(lambda: cluster.get_all(kinds.REPLICA_SETS))


@with_cluster(BESIDE)
async def test_a_change_applies_without_a_restart_and_a_setting_wins(cluster):
    await install(cluster)
    await cluster.start(unmoor__preferencePolicy="Respect")
    store = cluster.view
    await cluster.until(lambda: store.settings.allows_spot_to_spot, 5)

    changed = karpenter_deployment({"PREFERENCE_POLICY": "Ignore"})
    cluster.server.patch(KARPENTER, {"spec": changed["spec"]})
    await cluster.until(lambda: not store.settings.allows_spot_to_spot, 5)
    assert not store.settings.ignores_preferences

    config = kinds.CONFIG_MAPS.ref(store.identity.settings_name, store.identity.namespace)
    cluster.server.patch(config, {"data": {"unmoor.preferencePolicy": None}})
    await cluster.until(lambda: store.settings.ignores_preferences, 5)


@with_cluster(BESIDE)
async def test_a_missing_permission_is_reported_and_tried_again(cluster):
    await install(cluster)
    store, problems = Store(), []
    (replica_set,) = cluster.get_all(kinds.REPLICA_SETS)
    store.put(kinds.REPLICA_SETS, msgspec.convert(replica_set, kinds.REPLICA_SETS.type))

    class ForbiddenOnce(ApiMiddleware):
        async def _intercept(self, call, send):
            if not problems:
                raise ApiError(403, "Forbidden", f"cannot {call.verb} deployments")
            return await send()

    api = ForbiddenOnce(cluster.env.api)
    reader = KarpenterOptionsReader(api, store, lambda _, text: problems.append(text), list)
    await reader.read()
    assert "grant get on deployments" in problems[0]
    assert not store.settings.allows_spot_to_spot

    task = asyncio.create_task(reader.run())
    await cluster.until(lambda: store.settings.allows_spot_to_spot, RETRY_S + 1)
    task.cancel()
