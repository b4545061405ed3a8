"""Parse `stressor_health_checks`: the URLs of the operator's own services.

No error quotes a value, because a URL or a misplaced token may be a secret.
"""

import re
from collections.abc import Callable, Collection, Mapping

from stressor.access.config.values import HEALTH_CHECK_KEYS, HEALTH_CHECK_NAME, MultipleValueErrors
from stressor.access.config.yaml_loader import did_you_mean, mask_key
from stressor.access.inventory.ansible_features import is_unresolved
from stressor.access.net.client import parse_server_url
from stressor.base.common.units import parse_duration
from stressor.base.model.hosts import HealthCheck
from stressor.base.model.signals import API_ENDPOINT_SOURCE

MAX_HEALTH_CHECKS = 10
DEFAULT_TIMEOUT_S, MIN_TIMEOUT_S, MAX_TIMEOUT_S = 2.0, 0.01, 5.0
"""A service that gives no good answer for 5 s stops the run, so a longer limit could not apply."""
CREDENTIALS_HINT = "give a bearer token with `token_file` or `token_env`"
_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_QUERY = re.compile(r"(https?://[^\s?]*)\?[^\s\"']+")

PathResolver = Callable[[object], str | None]


def parse_health_checks(
    entries: Mapping[str, object], host_names: Collection[str], resolve_path: PathResolver
) -> tuple[HealthCheck, ...]:
    """Raises MultipleValueErrors with every invalid entry. Reads no file and no environment variable."""
    checks, messages = [], []
    if len(entries) > MAX_HEALTH_CHECKS:
        messages.append(f"has {len(entries)} entries (limit {MAX_HEALTH_CHECKS}): remove some")
    for number, (name, entry) in enumerate(entries.items(), 1):
        if not HEALTH_CHECK_NAME.fullmatch(name):
            messages.append(f"entry {number} needs a name of up to 40 letters, digits, dots, dashes and underscores")
        elif name in host_names or name == API_ENDPOINT_SOURCE:
            # Both are sources of signals, and a host's tolerated silence must not excuse a service.
            messages.append(f"`{name}` is also the name of a host: choose another")
        else:
            try:
                checks.append(_parse_entry(name, entry, resolve_path))
            except ValueError as error:
                messages.append(f"`{name}`: {error}")
    if messages:
        raise MultipleValueErrors(messages)
    return tuple(checks)


def mask_queries(text: str) -> str:
    """Return text from an inventory without the query strings of its URLs."""
    return _QUERY.sub(r"\1?...", text)


def _parse_entry(name: str, entry: object, resolve_path: PathResolver) -> HealthCheck:
    values = {"url": entry} if isinstance(entry, str) else entry
    if not isinstance(values, dict):
        raise ValueError("must be a URL, or a mapping with `url`")
    _validate_keys(values)
    server = parse_server_url(values["url"], CREDENTIALS_HINT)
    has_token = "token_file" in values or "token_env" in values
    if has_token and not server.is_private:
        raise ValueError("the token would be sent unencrypted: use https://")
    if "ca_file" in values and server.scheme != "https":
        raise ValueError("`ca_file` needs an https:// URL")
    path, _, query = server.path.partition("?")
    return HealthCheck(
        name=name,
        url=f"{server.scheme}://{server.netloc}{path}",
        timeout_s=_parse_timeout(values["timeout"]) if "timeout" in values else DEFAULT_TIMEOUT_S,
        ca_file=resolve_path(values.get("ca_file")),
        token_file=resolve_path(values.get("token_file")),
        token_env=values.get("token_env"),
        query=query,
        uses_proxy=values.get("proxy", False),
    )


def _validate_keys(values: Mapping[str, object]) -> None:
    for key, value in values.items():
        if key not in HEALTH_CHECK_KEYS:
            hint = did_you_mean(key, HEALTH_CHECK_KEYS) or f": use {', '.join(HEALTH_CHECK_KEYS)}"
            raise ValueError(f"unknown key `{mask_key(key)}`{hint}")
        if is_unresolved(value):
            raise ValueError(f"`{key}` is a template or a vault value, which is not supported: use a literal value")
        if key == "proxy" and not isinstance(value, bool):
            raise ValueError("`proxy` must be true or false: its address comes from https_proxy or http_proxy")
        if key not in ("timeout", "proxy") and not (isinstance(value, str) and value.strip() and value.isprintable()):
            raise ValueError(f"`{key}` must be one line of text")
    if "url" not in values:
        raise ValueError("`url` is missing")
    if "token_file" in values and "token_env" in values:
        raise ValueError("has both `token_file` and `token_env`: keep one")
    if "token_env" in values and not _VARIABLE_NAME.fullmatch(str(values["token_env"])):
        raise ValueError("`token_env` must be the name of an environment variable, not the token")


def _parse_timeout(value: object) -> float:
    problem = f"`timeout` must be between {MIN_TIMEOUT_S * 1000:g}ms and {MAX_TIMEOUT_S:g}s, like 500ms"
    try:
        timeout_s = parse_duration(value)
    except ValueError:
        raise ValueError(problem) from None
    if not MIN_TIMEOUT_S <= timeout_s <= MAX_TIMEOUT_S:
        raise ValueError(problem)
    return timeout_s
