"""Fuzzes the server from its own OpenAPI documents with schemathesis.

Valid and invalid requests are generated for every operation, and none may crash the server, which
runs in its own thread.
"""

import asyncio
import os
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, note, seed, settings
from hypothesis import strategies as st
from schemathesis import GenerationMode
from schemathesis.core.result import Ok
from schemathesis.schemas import APIOperation

from tests.support.sim.http_client import NOW
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.http import HttpApiServer

type Operation = APIOperation[Any, Any, Any, Any]
EXAMPLES = int(os.environ.get("UNMOOR_SCHEMA_EXAMPLES", "8"))
"""Requests per document, mode and round."""
MAX_ROUNDS = 5
DOCUMENTS = (
    "api/v1",
    "apis/apiextensions.k8s.io/v1",
    "apis/apps/v1",
    "apis/batch/v1",
    "apis/coordination.k8s.io/v1",
    "apis/events.k8s.io/v1",
    "apis/karpenter.k8s.aws/v1alpha1",
    "apis/karpenter.sh/v1alpha5",
    "apis/networking.k8s.io/v1",
    "apis/node.k8s.io/v1",
    "apis/admissionregistration.k8s.io/v1",
    "apis/policy/v1",
    "apis/rbac.authorization.k8s.io/v1",
    "apis/scheduling.k8s.io/v1",
    "apis/sim.unmoor.dev/v1alpha1",
    "apis/storage.k8s.io/v1",
    "apis/unmoor.dev/v1alpha1",
)
UPSTREAM_500_MESSAGE = re.compile("^resourceVersion should not be set on objects to be created$")
"""kube-apiserver also returns 500 for this; the contract tests check both."""
CLIENT_ERROR_CODES = {400, 404, 405, 409, 415, 422}
TIMEOUT_S = 20.0


@dataclass
class RunningServer:
    """A listening server and its credentials."""

    url: str
    token: str
    ca_file: str

    def session(self) -> requests.Session:
        """Return an authenticated session."""
        session = requests.Session()
        session.headers["Authorization"] = f"Bearer {self.token}"
        return session

    def get(self, path: str) -> JSON:
        """GET a path as JSON."""
        with self.session() as session:
            response = session.get(self.url + path, verify=self.ca_file, timeout=TIMEOUT_S)
            body: JSON = response.json()
        return body


@pytest.fixture
def running_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningServer]:
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, name="apiserver")
    thread.start()

    async def listen() -> HttpApiServer:
        http_server = HttpApiServer(ApiServer(lambda: NOW, seed=1, features=CONFORMANT))
        await http_server.start()
        return http_server

    try:
        http_server = asyncio.run_coroutine_threadsafe(listen(), loop).result(TIMEOUT_S)
        ca_file = tmp_path_factory.mktemp("apiserver") / "ca.pem"
        ca_file.write_text(http_server.ca_pem)
        yield RunningServer(http_server.url, http_server.token, str(ca_file))
        asyncio.run_coroutine_threadsafe(http_server.stop(), loop).result(TIMEOUT_S)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join(TIMEOUT_S)
        loop.close()


def _operations(document: JSON) -> list[Operation]:
    """Return all operations, sorted, with ``*/*`` bodies sent as JSON."""
    for path in document["paths"].values():
        for content in _bodies(path):
            if "*/*" in content:
                content["application/json"] = content.pop("*/*")
    schema = schemathesis.openapi.from_dict(document)
    operations = []
    for result in schema.get_all_operations():
        assert isinstance(result, Ok), result
        operations.append(result.ok())
    return sorted(operations, key=lambda operation: operation.label)


def _bodies(path: JSON) -> Iterator[JSON]:
    """Yield the request bodies of a path, keyed by media type."""
    for operation in path.values():
        if isinstance(operation, dict) and "requestBody" in operation:
            yield operation["requestBody"]["content"]


def test_every_document_is_fuzzed(running_server: RunningServer) -> None:
    assert set(DOCUMENTS) == set(running_server.get("/openapi/v3")["paths"])


@pytest.mark.parametrize("mode", list(GenerationMode))
@pytest.mark.parametrize("name", DOCUMENTS)
@pytest.mark.slow
def test_no_request_crashes_server(
    name: str, mode: GenerationMode, running_server: RunningServer
) -> None:
    operations = _operations(running_server.get(f"/openapi/v3/{name}"))
    assert operations
    codes = set[int]()
    session = running_server.session()

    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        database=None,
        phases=(Phase.generate,),
        suppress_health_check=list(HealthCheck),
    )
    @given(st.data())
    def fuzz(data: st.DataObject) -> None:
        operation = data.draw(st.sampled_from(operations))
        case = data.draw(operation.as_strategy(generation_mode=mode))
        response = case.call(
            base_url=running_server.url,
            session=session,
            verify=running_server.ca_file,
            timeout=TIMEOUT_S,
        )
        note(case.as_curl_command())
        note(response.text)
        body = response.json()
        if not UPSTREAM_500_MESSAGE.search(body.get("message", "")):
            codes.add(response.status_code)
            assert response.status_code < 500
        if response.status_code >= 400:
            assert body["kind"] == "Status"
            assert body["code"] == response.status_code
            assert body["message"]

    with session:
        # A few random requests may all stop at routing, so continue until one reaches validation.
        for number in range(MAX_ROUNDS):
            seed(number)(fuzz)()
            if 422 in codes:
                break
    if mode is GenerationMode.NEGATIVE:
        assert codes <= CLIENT_ERROR_CODES
    assert 422 in codes
