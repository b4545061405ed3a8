"""Add the health checks of `init --health-check` to the text of an inventory, and suggest Rancher's own."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.config.values import HEALTH_CHECKS_VARIABLE, list_error_messages
from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.inventory.health_checks import mask_queries, parse_health_checks
from stressor.access.inventory.parse import read_groups
from stressor.access.inventory.schema import build_inventory
from stressor.access.kube.kubeconfig import load_kubeconfig
from stressor.access.kube.kubeconfig_parse import KubeconfigCluster
from stressor.base.common import userfile
from stressor.base.common.bystanders import format_init_command
from stressor.base.errors import ConfigError
from stressor.load.init.inventory_text import add_entries

OPTION = "--health-check"
RANCHER, RANCHER_CA_NAME = "rancher", "rancher-ca.pem"
RANCHER_TOKEN_VARIABLE = "RANCHER_HEALTH_TOKEN"
"""The kubeconfig's token is never used: it can change the cluster, and may not be valid for Rancher's own."""
_RANCHER_ETCD_PATH = "/k8s/clusters/local/api/v1/namespaces/kube-system"
"""A GET without `resourceVersion` needs the quorum of Rancher's etcd. Its /healthz checks nothing (Rancher 2.15)."""
_WITHOUT_TOKEN = (
    f"without {RANCHER_TOKEN_VARIABLE}, the check sees only that Rancher's process answers, "
    "and only a bystander sees Rancher's etcd (`stressor docs health-checks`)"
)


@dataclass(frozen=True, slots=True)
class AddedChecks:
    """The inventory's new text, summary rows, notes, and the files to create beside it."""

    text: str
    rows: tuple[tuple[str, str], ...] = ()
    notes: tuple[str, ...] = ()
    files: Mapping[str, str] = field(default_factory=dict)


def parse_health_options(values: Sequence[str]) -> dict[str, str]:
    """Return the URLs by name. That of Rancher's own check is empty. Raises ConfigError, which quotes no URL."""
    urls: dict[str, str] = {}
    for value in values:
        name, _, url = value.partition("=")
        if value != RANCHER and (not url or "/" in name):
            raise ConfigError((f"{OPTION}: write it as NAME=URL, like shop=https://shop.example/healthz",))
        if name in urls:
            raise ConfigError((f"{OPTION}: two checks have the same name: give each its own",))
        urls[name] = url
    try:
        parse_health_checks({name: url for name, url in urls.items() if url}, (), lambda _: None)
    except ValueError as error:
        raise ConfigError(tuple(f"{OPTION}: {message}" for message in list_error_messages(error))) from error
    return urls


def add_health_checks(path: Path, text: str, urls: Mapping[str, str], env: Mapping[str, str]) -> AddedChecks:
    """Add the checks to `text`, the inventory at `path`. Writes nothing. Raises ConfigError."""
    if not urls:
        return AddedChecks(text)
    inventory = build_inventory(path, read_groups(parse_yaml(str(path), text)))
    for check in inventory.health_checks:
        if check.name in urls:
            raise ConfigError(
                (f"{path}: already has the health check {check.name}: edit it there, or rename this one",)
            )
    entries: dict[str, object] = dict(urls)
    notes: tuple[str, ...] = ()
    files: Mapping[str, str] = {}
    if urls.get(RANCHER) == "":
        cluster = load_kubeconfig(inventory.kubeconfig_path, env, context=inventory.context).cluster
        has_token = bool(env.get(RANCHER_TOKEN_VARIABLE))
        entries[RANCHER] = _build_rancher_entry(cluster, has_token)
        notes = () if has_token else (_WITHOUT_TOKEN,)
        files = _list_ca_files(cluster, path.parent)
    try:
        text = add_entries(path, text, ("all", "vars", HEALTH_CHECKS_VARIABLE), entries)
    except ConfigError as error:
        raise ConfigError(tuple(map(mask_queries, error.problems))) from None
    checks = build_inventory(path, read_groups(parse_yaml(str(path), text))).health_checks
    rows = tuple(("HEALTH", f"{check.name}: {check.url}") for check in checks if check.name in urls)
    return AddedChecks(text, rows, notes, files)


def _build_rancher_entry(cluster: KubeconfigCluster, has_token: bool) -> dict[str, str]:
    server_without_login = re.sub(r"//[^/]*@", "//", cluster.server)
    base_url, separator, _ = server_without_login.partition("/k8s/clusters/")
    if not separator:
        raise ConfigError((f"{OPTION} {RANCHER}: the kubeconfig does not go through Rancher: write {RANCHER}=URL",))
    entry = {"url": f"{base_url}/healthz"}
    if has_token:
        entry = {"url": base_url + _RANCHER_ETCD_PATH, "token_env": RANCHER_TOKEN_VARIABLE}
    if cluster.ca_path or cluster.ca_data:
        entry["ca_file"] = cluster.ca_path or RANCHER_CA_NAME
    return entry


def _list_ca_files(cluster: KubeconfigCluster, folder: Path) -> dict[str, str]:
    """Return the kubeconfig's inline CA by file name, unless another inventory in `folder` already has that file."""
    authorities, path = cluster.ca_data.decode("ascii", "ignore"), folder / RANCHER_CA_NAME
    if not authorities or (path.exists() and userfile.load_text(path) == authorities):
        return {}
    return {RANCHER_CA_NAME: authorities}


def suggest_rancher_check(inventory: Path) -> tuple[str, ...]:
    """Return notes for a kubeconfig that reaches the API through Rancher, whose own cluster may share the storage."""
    return (
        "the kubeconfig goes through Rancher; to stop the load when Rancher or its etcd fails,",
        f"set {RANCHER_TOKEN_VARIABLE} to a token that may get the namespace kube-system in cluster local, and run:",
        f"  {format_init_command(str(inventory), OPTION, RANCHER)}",
        _WITHOUT_TOKEN,
    )
