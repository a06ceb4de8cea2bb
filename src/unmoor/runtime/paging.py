"""Reads a list from the API page by page."""

from collections.abc import AsyncIterator

from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ALL, Api, ListPage, Query


async def list_pages[T](
    api: Api, resource: Resource[T], query: Query = ALL, *, limit: int
) -> AsyncIterator[ListPage[T]]:
    """Yield every page of at most ``limit`` objects. An error ends the list, without a retry."""
    page = await api.list(resource, query, limit=limit)
    yield page
    while page.next:
        page = await api.list(resource, query, limit=limit, continue_token=page.next)
        yield page
