"""Finding and reading kubeconfig files and service accounts."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.kube.kubeconfigs import (
    KEY,
    PEM,
    SECRET_MARKER,
    inline,
    kubeconfig,
    load_file,
    write,
)
from unmoor.kube.auth.types import AnonymousAuth, BasicAuth, Secret, TokenAuth, TokenFileAuth
from unmoor.kube.config.loader import ConfigError, RestConfig, load, load_in_cluster

# Parsing


def test_token(file: Path) -> None:
    config = load_file(write(file, kubeconfig({"token": "t0ken"})))

    assert config.server == "https://api:6443"
    assert config.auth == TokenAuth(Secret("t0ken"))
    assert config.namespace == "default"
    assert config.origin == f"{file}: context 'prod'"


def test_token_file_is_kept_as_path(file: Path) -> None:
    config = load_file(write(file, kubeconfig({"tokenFile": "token", "token": "older"})))

    assert config.auth == TokenFileAuth(file.parent / "token")


def test_username_and_password(file: Path) -> None:
    config = load_file(write(file, kubeconfig({"username": "ann", "password": SECRET_MARKER})))

    assert config.auth == BasicAuth("ann", Secret(SECRET_MARKER))


def test_certificates_by_path_are_relative_to_the_file(file: Path) -> None:
    user = {"client-certificate": "client.crt", "client-key": str(file.parent / "client.key")}

    config = load_file(write(file, kubeconfig(user, {"certificate-authority": "./ca.crt"})))

    assert (config.certificate, config.key) == (PEM, Secret(KEY))
    assert config.ca_data == PEM
    assert config.auth == AnonymousAuth()


def test_inline_certificates_win_over_paths(file: Path) -> None:
    user = {
        "client-certificate-data": inline(PEM),
        "client-certificate": "missing.crt",
        "client-key-data": inline(KEY),
        "client-key": "missing.key",
    }
    cluster = {"certificate-authority-data": inline(PEM), "certificate-authority": "missing"}

    config = load_file(write(file, kubeconfig(user, cluster)))

    assert (config.certificate, config.key, config.ca_data) == (PEM, Secret(KEY), PEM)


def test_namespace_and_tls_options(file: Path) -> None:
    cluster = {"insecure-skip-tls-verify": True, "tls-server-name": "api.internal"}

    config = load_file(write(file, kubeconfig({}, cluster, {"namespace": "shop"})))

    assert (config.is_insecure, config.tls_server_name) == (True, "api.internal")
    assert config.namespace == "shop"


def test_server_path_is_kept_without_trailing_slash(file: Path) -> None:
    config = load_file(
        write(file, kubeconfig(cluster={"server": "https://r.io/k8s/clusters/c-1/"}))
    )

    assert config.server == "https://r.io/k8s/clusters/c-1"


def test_explicit_context(file: Path) -> None:
    content = kubeconfig({"token": "t0ken"})
    content["clusters"].append({"name": "c2", "cluster": {"server": "http://dev:8080"}})
    content["contexts"].append({"name": "dev", "context": {"cluster": "c2", "user": "alice"}})

    assert load_file(write(file, content), "dev").server == "http://dev:8080"


def test_context_without_user_is_anonymous(file: Path) -> None:
    config = load_file(write(file, kubeconfig(context={"user": None})))

    assert config.auth == AnonymousAuth()


def test_nulls_and_unknown_fields_are_ignored(file: Path) -> None:
    user: dict[str, Any] = {
        "token": "t",
        "exec": None,
        "client-certificate-data": "",
        "as-groups": [],
    }
    cluster = {"proxy-url": "", "extensions": [{"name": "x"}], "disable-compression": True}

    config = load_file(write(file, kubeconfig(user, cluster, preferences={}, extensions=None)))

    assert config.auth == TokenAuth(Secret("t"))


# Search order


def test_first_kubeconfig_file_wins(tmp_path: Path) -> None:
    first = write(
        tmp_path / "one" / "config",
        {"users": [{"name": "alice", "user": {"tokenFile": "token"}}], "clusters": None},
    )
    write(tmp_path / "one" / "token", "t0ken")
    second = write(tmp_path / "two", kubeconfig({"token": "other", "exec": {"command": "x"}}))
    third = write(tmp_path / "three", kubeconfig(cluster={"server": "https://late"}))
    paths = f"{tmp_path}/missing:{first}::{second}:{third}"

    config = load(environ={"KUBECONFIG": paths})

    assert config.server == "https://api:6443"
    assert config.auth == TokenFileAuth(first.parent / "token")


def test_explicit_path_takes_precedence(file: Path) -> None:
    write(file, kubeconfig())

    assert load(path=str(file), environ={"KUBECONFIG": "/nowhere"}).server == "https://api:6443"


def test_service_account_takes_precedence_over_home(tmp_path: Path) -> None:
    write(tmp_path / ".kube" / "config", kubeconfig())
    account = service_account(tmp_path)
    environ = POD_ENVIRONMENT | {"HOME": str(tmp_path)}

    assert load(environ=environ, service_account=account).server == "https://10.0.0.1:443"
    named = load(environ=environ, service_account=account, context="prod")
    assert named.server == "https://api:6443"


def test_home_kubeconfig_is_the_fallback(tmp_path: Path) -> None:
    write(tmp_path / ".kube" / "config", kubeconfig())

    assert load(environ={"HOME": str(tmp_path)}).server == "https://api:6443"


def test_missing_config_error_lists_locations(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"KUBECONFIG is not set.*--kubeconfig"):
        load(environ={"HOME": str(tmp_path)})


# In-cluster

POD_ENVIRONMENT = {"KUBERNETES_SERVICE_HOST": "10.0.0.1", "KUBERNETES_SERVICE_PORT": "443"}


def service_account(tmp_path: Path) -> Path:
    directory = tmp_path / "account"
    write(directory / "token", "t0ken")
    write(directory / "ca.crt", PEM)
    write(directory / "namespace", "kube-system\n")
    return directory


def test_service_account(tmp_path: Path) -> None:
    directory = service_account(tmp_path)

    config = load_in_cluster(POD_ENVIRONMENT, directory)

    assert config == RestConfig(
        server="https://10.0.0.1:443",
        origin="service account of this pod",
        namespace="kube-system",
        auth=TokenFileAuth(directory / "token"),
        ca_data=PEM,
        ca_file=directory / "ca.crt",
    )


def test_service_account_with_ipv6_host(tmp_path: Path) -> None:
    environ = POD_ENVIRONMENT | {"KUBERNETES_SERVICE_HOST": "fd00::1"}

    assert load_in_cluster(environ, service_account(tmp_path)).server == "https://[fd00::1]:443"


@pytest.mark.parametrize("missing", ["token", "ca.crt", "namespace"])
def test_service_account_with_missing_file(tmp_path: Path, missing: str) -> None:
    directory = service_account(tmp_path)
    (directory / missing).unlink()
    if missing == "namespace":
        assert load_in_cluster(POD_ENVIRONMENT, directory).namespace == "default"
        return

    with pytest.raises(
        ConfigError, match=f"service account of this pod: {missing}: .*No such file"
    ):
        load_in_cluster(POD_ENVIRONMENT, directory)


def test_incomplete_in_cluster_environment_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="KUBERNETES_SERVICE_HOST"):
        load_in_cluster({"KUBERNETES_SERVICE_HOST": "10.0.0.1"}, tmp_path)
