"""Wraps the AWS SDK with rate limits, paging and assumed roles, and converts its errors."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Self

import aiohttp
from aiobotocore.config import AioConfig
from aiobotocore.credentials import (
    AioAssumeRoleCredentialFetcher,
    AioDeferredRefreshableCredentials,
)
from aiobotocore.session import AioSession
from botocore import exceptions, loaders, utils, xform_name

from unmoor import __version__
from unmoor.cloud.aws import errors
from unmoor.model.config.settings import AWSSettings
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import Clock, CloudError, PortError, Unreachable
from unmoor.runtime.rate_limit import TokenBucket

MAX_ATTEMPTS = 3
MAX_CONNECTIONS = 50
CONNECT_TIMEOUT_S = 5
READ_TIMEOUT_S = 30
"""Longer than the 20 s of an SQS long poll."""
DESCRIBE_RATE = (10, 50)
MUTATE_RATE = (5, 50)
"""Calls per second and burst for each EC2 action, set to EC2's lowest default rate limits. The
whole account shares those limits, so throttling can still occur.
"""

_MODEL_LOADER = loaders.create_loader()
"""Shared by all sessions: the EC2 service model is large and slow to parse."""
_CREDENTIAL_ERRORS = (
    exceptions.NoCredentialsError,
    exceptions.PartialCredentialsError,
    exceptions.CredentialRetrievalError,
    exceptions.TokenRetrievalError,
    exceptions.SSOError,
)


class AwsClient:
    """Calls AWS in one region. Credentials and endpoints come from the SDK's usual sources.

    Calls raise Unreachable or CloudError, which is an ``errors.AwsError`` if AWS refused the call
    with an error code.
    """

    def __init__(
        self, settings: Callable[[], AWSSettings], clock: Clock, *, region: str = ""
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._base = _new_session()
        try:
            # botocore ignores AWS_REGION, which is the variable that EKS sets.
            self.region: str = (
                region or os.environ.get("AWS_REGION") or self._base.get_config_variable("region")
            )
        except exceptions.BotoCoreError as error:
            raise CloudError("invalid", f"{error}; check AWS_PROFILE and ~/.aws/config") from None
        if not self.region:
            raise CloudError("invalid", "no AWS region is configured; set AWS_REGION")
        try:
            utils.validate_region_name(self.region)
        except exceptions.InvalidRegionError:
            raise CloudError(
                "invalid", f"{self.region!r} is not a region; set AWS_REGION to one like us-east-1"
            ) from None
        # The SDK creates the STS client for IRSA itself, by default for the global endpoint.
        self._base.set_config_variable("region", self.region)
        self._sessions: dict[tuple[str, float], AioSession] = {}
        self._clients: dict[tuple[AioSession, str, str], Any] = {}
        self._buckets: dict[str, TokenBucket] = {}
        self._creating = asyncio.Lock()
        self._open = AsyncExitStack()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._open.aclose()

    async def call(self, action: str, *, region: str = "", **parameters: Any) -> JSON:
        """Call an action by its IAM name, as in ``ec2:DescribeSubnets``."""
        async with self._operation(action, region) as (client, method):
            response: JSON = await getattr(client, method)(**parameters)
        return response

    async def paginate(
        self, action: str, key: str, *, region: str = "", **parameters: Any
    ) -> list[Any]:
        """Return the items under ``key`` of all pages. One failed page fails the whole call."""
        async with self._operation(action, region) as (client, method):
            pages = client.get_paginator(method).paginate(**parameters)
            return [item async for page in pages for item in page.get(key, ())]

    @asynccontextmanager
    async def _operation(self, action: str, region: str) -> AsyncIterator[tuple[Any, str]]:
        """Yield the SDK's client and the name of its method, and convert the errors of both."""
        service, _, operation = action.partition(":")
        try:
            yield await self._client(service, region or self.region), xform_name(operation)
        except Exception as error:  # noqa: BLE001 - the SDK has no common base class
            # No chaining: a traceback of the SDK may show the request, and with it user data.
            raise _port_error(action, error) from None

    async def _wait_for_rate_limit(self, model: Any, **_: object) -> None:
        """The SDK awaits this before each call to EC2, and so before each page."""
        operation = model.name
        if operation not in self._buckets:
            rate = DESCRIBE_RATE if operation.startswith("Describe") else MUTATE_RATE
            self._buckets[operation] = TokenBucket(*rate)
        if delay_s := self._buckets[operation].reserve(self._clock.now().mono):
            await self._clock.sleep(delay_s)

    async def _client(self, service: str, region: str) -> Any:
        async with self._creating:
            session = await self._session()
            key = (session, service, region)
            if key not in self._clients:
                self._clients[key] = await self._open.enter_async_context(
                    session.create_client(service, region_name=region, config=_config())
                )
                self._clients[key].meta.events.register(
                    "before-call.ec2", self._wait_for_rate_limit
                )
            return self._clients[key]

    async def _session(self) -> AioSession:
        aws = self._settings()
        if not aws.assume_role_arn:
            return self._base
        key = (aws.assume_role_arn, aws.assume_role_duration_s)
        if key not in self._sessions:
            source = await self._base.get_credentials()
            if source is None:
                raise exceptions.NoCredentialsError
            fetcher = AioAssumeRoleCredentialFetcher(
                lambda service, **keys: self._base.create_client(
                    service, region_name=self.region, config=_config(), **keys
                ),
                source,
                aws.assume_role_arn,
                extra_args={"RoleSessionName": "unmoor", "DurationSeconds": int(key[1])},
            )
            creds = AioDeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")
            # By default, credentials are refreshed 15 minutes before they expire, so a 15-minute
            # session would be refreshed on every call.
            creds._advisory_refresh_timeout = key[1] / 3  # noqa: SLF001 - no public setter
            creds._mandatory_refresh_timeout = key[1] / 15  # noqa: SLF001
            session = _new_session()
            session._credentials = creds  # noqa: SLF001
            self._sessions[key] = session
        return self._sessions[key]


def _new_session() -> AioSession:
    session = AioSession()
    session.register_component("data_loader", _MODEL_LOADER)
    return session


def _config() -> AioConfig:
    return AioConfig(
        retries={"mode": "standard", "total_max_attempts": MAX_ATTEMPTS},
        connect_timeout=CONNECT_TIMEOUT_S,
        read_timeout=READ_TIMEOUT_S,
        max_pool_connections=MAX_CONNECTIONS,
        user_agent_extra=f"unmoor/{__version__}",
    )


def _port_error(action: str, error: Exception) -> PortError:
    if isinstance(error, exceptions.ClientError):
        # Credentials are fetched during the call, so the action that failed may be that of STS.
        if error.operation_name.startswith("AssumeRole"):
            action = f"sts:{error.operation_name}"
        details = error.response.get("Error", {})
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        return errors.classify(
            action, details.get("Code") or str(status), details.get("Message") or "", status
        )
    if isinstance(error, _CREDENTIAL_ERRORS):
        return CloudError("failed", f"{action}: {error}; {errors.CREDENTIALS_REMEDY}")
    if isinstance(error, exceptions.ParamValidationError):
        # The rejected values are cut off, because they may be long or secret, as user data is.
        fields = "; ".join(line.partition(", value:")[0] for line in str(error).splitlines()[1:])
        return CloudError("invalid", f"{action}: {fields}")
    if isinstance(error, exceptions.BotoCoreError | aiohttp.ClientError | OSError):
        return Unreachable(f"{action}: {str(error) or type(error).__name__}")
    return Unreachable(f"{action}: unreadable response ({type(error).__name__})")
