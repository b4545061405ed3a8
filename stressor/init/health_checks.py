"""Add the health checks of `init --health-check` to the text of an inventory, and suggest Rancher's own."""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from stressor.config.values import HEALTH_CHECKS_VARIABLE, list_error_messages
from stressor.config.yaml_loader import parse_yaml
from stressor.errors import ConfigError
from stressor.init.inventory_text import add_entries
from stressor.inventory.health_checks import mask_queries, parse_health_checks
from stressor.inventory.parse import read_groups
from stressor.inventory.schema import build_inventory

OPTION = "--health-check"


def parse_health_options(values: Sequence[str]) -> dict[str, str]:
    """Return the URLs by name. Raises ConfigError, which quotes no URL."""
    urls: dict[str, str] = {}
    for value in values:
        name, separator, url = value.partition("=")
        if not separator or "/" in name:
            raise ConfigError((f"{OPTION}: write it as NAME=URL, like shop=https://shop.example/healthz",))
        if name in urls:
            raise ConfigError((f"{OPTION}: two checks have the same name: give each its own",))
        urls[name] = url
    try:
        parse_health_checks(urls, (), lambda _: None)
    except ValueError as error:
        raise ConfigError(tuple(f"{OPTION}: {message}" for message in list_error_messages(error))) from error
    return urls


def add_health_checks(path: Path, text: str, urls: Mapping[str, str]) -> tuple[str, list[tuple[str, str]]]:
    """Return the inventory's text with the checks, and summary rows. Raises ConfigError."""
    if not urls:
        return text, []
    listed = build_inventory(path, read_groups(parse_yaml(str(path), text))).health_checks
    for check in listed:
        if check.name in urls:
            raise ConfigError(
                (f"{path}: already has the health check {check.name}: edit it there, or rename this one",)
            )
    try:
        text = add_entries(path, text, ("all", "vars", HEALTH_CHECKS_VARIABLE), urls)
    except ConfigError as error:
        raise ConfigError(tuple(map(mask_queries, error.problems))) from None
    checks = build_inventory(path, read_groups(parse_yaml(str(path), text))).health_checks
    return text, [("HEALTH", f"{check.name}: {check.url}") for check in checks if check.name in urls]


def suggest_rancher_check(api_url: str, inventory: Path) -> tuple[str, ...]:
    """Return notes for a kubeconfig that reaches the API through Rancher, whose own cluster may share the storage."""
    server = urlsplit(api_url)
    url = f"{server.scheme}://{server.netloc.rpartition('@')[2]}/healthz"
    command = shlex.join(("stressor", "init", "--inventory", str(inventory), OPTION, f"rancher={url}"))
    return "the kubeconfig goes through Rancher; to stop the load when Rancher suffers, run:", f"  {command}"
