"""Contract of the ``Interruptions`` port, run on the simulated cloud and on AWS."""

from typing import NamedTuple

from unmoor.model.cloudprovider.interruption import InterruptionKind as Kind

QUEUE = "interruptions"


class Sender(NamedTuple):
    port: object
    send: object
    """Makes the cloud send a notice of a kind for a new instance, and returns its id."""


async def _receive(port, visibility_s=30):
    return await port.receive(QUEUE, wait_s=1, visibility_s=visibility_s)


async def each_kind_arrives_with_its_instance_and_time(sender):
    kinds = set(Kind) - {Kind.IGNORED, Kind.MALFORMED}
    sent = {(kind, (await sender.send(kind),)) for kind in sorted(kinds)}

    received = await _receive(sender.port)

    assert {(notice.kind, notice.instance_ids) for notice in received} == sent
    assert all(notice.sent_at and notice.receipt and notice.queue == QUEUE for notice in received)
    assert len({notice.id for notice in received}) == len(sent)


async def a_received_message_is_hidden(sender):
    await sender.send(Kind.SPOT_WARNING)

    assert len(await _receive(sender.port)) == 1
    assert await _receive(sender.port) == ()


async def only_the_unacknowledged_message_is_delivered_again(sender):
    await sender.send(Kind.SPOT_WARNING)
    await sender.send(Kind.SPOT_WARNING)
    handled, failed = await _receive(sender.port, visibility_s=1)

    await sender.port.acknowledge(handled)
    await sender.port.acknowledge(handled)

    (again,) = await sender.port.receive(QUEUE, wait_s=5, visibility_s=30)
    assert (again.id, again.instance_ids) == (failed.id, failed.instance_ids)
    assert again.receipt != failed.receipt


async def a_scheduled_change_is_found_without_the_queue(sender):
    await sender.send(Kind.SPOT_WARNING)
    assert await sender.port.scheduled() == ()

    instance_id = await sender.send(Kind.SCHEDULED_CHANGE)

    (notice,) = await sender.port.scheduled()
    assert (notice.kind, notice.instance_ids) == (Kind.SCHEDULED_CHANGE, (instance_id,))
    assert not notice.receipt


CASES = (
    each_kind_arrives_with_its_instance_and_time,
    a_received_message_is_hidden,
    only_the_unacknowledged_message_is_delivered_again,
    a_scheduled_change_is_found_without_the_queue,
)
