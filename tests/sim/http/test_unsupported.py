"""Unsupported APIs get an explanatory error that names no object."""

import pytest

from tests.support.sim.http_client import TABLE, HttpClient

IN_DEFAULT = "/api/v1/namespaces/default"


@pytest.mark.parametrize(
    ("path", "message"),
    [
        (f"{IN_DEFAULT}/endpoints", "endpoints are not supported in a simulated cluster"),
        (f"{IN_DEFAULT}/endpoints/a", "endpoints are not supported in a simulated cluster"),
        ("/apis/batch/v1/namespaces/default/cronjobs", "cronjobs are not supported"),
        ("/apis/metrics.k8s.io/v1beta1/nodes", "the metrics API is not supported"),
        ("/apis/autoscaling/v2/namespaces/a/horizontalpodautoscalers", "use kubectl scale"),
    ],
)
async def test_unsupported_standard_resource_is_explained(
    client: HttpClient, path: str, message: str
) -> None:
    for method in ("GET", "POST"):
        response = await client.send(method, path, {} if method == "POST" else None)

        assert (response.code, response.reason) == (404, "NotFound")
        assert message in response.message
        assert not response.body.get("details")


@pytest.mark.parametrize(
    "path",
    [f"{IN_DEFAULT}/nothings", "/api/v1/namespaces/endpoints/nothings", "/apis/a.example/v1/b"],
)
async def test_unknown_resource_gets_standard_404(client: HttpClient, path: str) -> None:
    response = await client.get(path)

    assert (response.code, response.message) == (
        404,
        "the server could not find the requested resource",
    )


@pytest.mark.parametrize(
    ("path", "message"),
    [
        (f"{IN_DEFAULT}/serviceaccounts/default/token", "tokens are not supported"),
        (f"{IN_DEFAULT}/services/web/proxy", "proxy is not supported"),
    ],
)
async def test_unsupported_subresource_is_explained(
    client: HttpClient, path: str, message: str
) -> None:
    response = await client.send("POST", path, {})

    assert (response.code, response.reason) == (405, "MethodNotAllowed")
    assert message in response.message


async def test_scale_has_its_own_columns(client: HttpClient) -> None:
    template = {
        "metadata": {"labels": {"a": "b"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
    }
    spec = {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    path = "/apis/apps/v1/namespaces/default/deployments"
    await client.create(path, "Deployment", "web", spec=spec)
    table = (await client.get(f"{path}/web/scale", TABLE)).body
    plain = (await client.get(f"{path}/web/scale")).body

    names = [column["name"] for column in table["columnDefinitions"]]
    assert names == ["Name", "Desired", "Available", "Age"]
    assert table["rows"][0]["cells"][:3] == ["web", 2, 0]
    assert plain["kind"] == "Scale"
