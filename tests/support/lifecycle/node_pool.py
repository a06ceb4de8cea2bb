"""Shared setup for the status provisioner tests."""

from tests.support.builders import IDENTITY
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import PROVISIONER
from unmoor.model.core.meta import Object
from unmoor.model.state.snapshot import OperatorIdentity


def make_env(*objects: Object, identity: OperatorIdentity = IDENTITY) -> FakeEnvironment:
    env = FakeEnvironment(*objects, identity=identity)
    env.settle(PROVISIONER)
    return env
