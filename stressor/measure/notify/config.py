"""Load the notification file of `run` and `nightly` (docs/monitoring.md), reporting every error with its line.

Secrets come from separate files or environment variables, and never appear in a message. A webhook URL is a secret:
anyone who has it can post.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, ValidationError, ValidationInfo

from stressor.access.config.schema import Name, StrictModel, describe_validation_error
from stressor.access.config.yaml_loader import YamlPath, raise_if_errors, read_yaml
from stressor.access.net.client import ServerUrl, WebClient, create_trust_context, parse_server_url, read_secret
from stressor.access.net.http import is_visible_ascii
from stressor.base.errors import ConfigError
from stressor.measure.notify.silence_rules import (
    PROTECTED_ALERTS,
    AlertMatcher,
    build_silence_matchers,
    can_match_all_alerts,
    find_ineffective_matchers,
    parse_matcher,
)

_SECRET_SOURCES = ("file", "variable")


class WebhookFormat(StrEnum):
    """The payload format of a webhook."""

    SLACK = "slack"
    JSON = "json"


@dataclass(frozen=True, slots=True)
class Webhook:
    """A webhook. Messages show its name, never its URL."""

    name: str
    format: WebhookFormat
    web: WebClient


@dataclass(frozen=True, slots=True)
class SilenceConfig:
    """The alerts to silence during a run. `matchers` already exclude the protected alerts."""

    web: WebClient
    matchers: tuple[AlertMatcher, ...]


@dataclass(frozen=True, slots=True)
class NotifyConfig:
    """Notification targets. Without `grafana`, runs are not annotated."""

    webhooks: tuple[Webhook, ...] = ()
    silence: SilenceConfig | None = None
    grafana: WebClient | None = None


@dataclass(frozen=True, slots=True)
class _ValidationContext:
    """What validators need: the directory for relative paths, and the environment."""

    folder: Path
    env: Mapping[str, str] = field(repr=False)


def _get_context(info: ValidationInfo) -> _ValidationContext:
    assert isinstance(info.context, _ValidationContext)
    return info.context


def _resolve_path(name: str, info: ValidationInfo) -> Path:
    return _get_context(info).folder / os.path.expanduser(name)


def _read_secret(value: object, info: ValidationInfo) -> str:
    # Never show the name: the user may have pasted the secret in its place.
    source = next(iter(value)) if isinstance(value, dict) and len(value) == 1 else ""
    name = value[source] if source in _SECRET_SOURCES and isinstance(value, dict) else None
    if not isinstance(name, str) or not name:
        raise ValueError("is a secret: write {file: PATH} or {variable: NAME} instead")
    if source == "file":
        return read_secret(_resolve_path(name, info), "secret")
    secret = _get_context(info).env.get(name, "").strip()
    if not secret or not is_visible_ascii(secret):
        raise ValueError("the variable is not set, or is not a single word")
    return secret


def _parse_webhook_url(value: object, info: ValidationInfo) -> ServerUrl:
    url = parse_server_url(_read_secret(value, info), "credentials in the URL would not be sent")
    if not url.is_private:
        raise ValueError("it would be sent unencrypted: use https://")
    return url


def _parse_server_url(value: object) -> ServerUrl:
    if not isinstance(value, str):
        raise ValueError("must be an address like https://server.example:9090")
    url = parse_server_url(value.rstrip("/"), "use `token` for credentials")
    if "?" in url.path:
        raise ValueError("must not have a query string")
    return url


def _parse_format(value: object) -> WebhookFormat:
    if not isinstance(value, str) or value not in tuple(WebhookFormat):
        raise ValueError(f"must be {' or '.join(WebhookFormat)}")
    return WebhookFormat(value)


def _validate_ca_file(value: object, info: ValidationInfo) -> Path:
    if not isinstance(value, str):
        raise ValueError("must be a path")
    path = _resolve_path(value, info)
    create_trust_context(path)
    return path


def _validate_matcher(value: object) -> AlertMatcher:
    if not isinstance(value, str):
        raise ValueError('must be text like cluster="staging", in single quotes')
    return parse_matcher(value)


def _require_exact_matcher(matchers: list[AlertMatcher]) -> list[AlertMatcher]:
    if can_match_all_alerts(matchers):
        raise ValueError('add an exact matcher such as cluster="staging", or every alert may match')
    return matchers


Secret = Annotated[str, BeforeValidator(_read_secret), Field(repr=False)]
ValidatedServerUrl = Annotated[ServerUrl, BeforeValidator(_parse_server_url)]
CaFile = Annotated[Path | None, BeforeValidator(_validate_ca_file)]
Condition = Annotated[AlertMatcher, BeforeValidator(_validate_matcher)]


class WebhookEntry(StrictModel):
    """One item under `webhooks`."""

    name: Name
    format: Annotated[WebhookFormat, BeforeValidator(_parse_format)]
    url: Annotated[ServerUrl, BeforeValidator(_parse_webhook_url), Field(repr=False)]
    ca_file: CaFile = None
    proxy: bool = False


class SilenceEntry(StrictModel):
    """The `silence` section. `protect` adds to PROTECTED_ALERTS."""

    alertmanager: ValidatedServerUrl
    matchers: Annotated[list[Condition], AfterValidator(_require_exact_matcher)]
    protect: list[Condition] = Field(default_factory=list)
    token: Secret = ""
    ca_file: CaFile = None
    proxy: bool = False


class AnnotationsEntry(StrictModel):
    """The `annotations` section."""

    grafana: ValidatedServerUrl
    token: Secret
    ca_file: CaFile = None
    proxy: bool = False


class NotifyEntry(StrictModel):
    """The whole file."""

    webhooks: list[WebhookEntry] = Field(default_factory=list)
    silence: SilenceEntry | None = None
    annotations: AnnotationsEntry | None = None


_SECTION_MODELS: Mapping[tuple[str, ...], type[BaseModel]] = {
    (): NotifyEntry,
    ("webhooks",): WebhookEntry,
    ("silence",): SilenceEntry,
    ("annotations",): AnnotationsEntry,
}


def load_notify_config(path: Path, env: Mapping[str, str]) -> NotifyConfig:
    """Load the file and its secrets. Raises ConfigError with every error; secrets are never shown."""
    if path.parts[:1] in (("http:",), ("https:",)):
        raise ConfigError(("--notify takes a YAML file, not a webhook's URL: see `stressor docs monitoring`",))
    document = read_yaml(path)
    errors = [*document.errors]
    entry = NotifyEntry()
    try:
        context = _ValidationContext(path.absolute().parent, env)
        entry = NotifyEntry.model_validate(document.data, context=context)
    except ValidationError as error:
        located = (describe_validation_error(detail, _SECTION_MODELS) for detail in error.errors(include_url=False))
        errors += [document.make_error(location, text) for location, text in located]
    else:
        errors += [document.make_error(location, text) for location, text in _validate_sections(entry)]
    raise_if_errors(document.path, errors)
    try:
        return _build_config(entry)
    except ValueError as error:
        raise ConfigError((f"{document.path}: `proxy`: {error}",)) from error


def _validate_sections(entry: NotifyEntry) -> Iterator[tuple[YamlPath, str]]:
    """Yield the errors that involve several fields, with their locations."""
    if not (entry.webhooks or entry.silence or entry.annotations):
        yield (), f"no notification target: add at least one of {', '.join(NotifyEntry.model_fields)}"
    names = [webhook.name for webhook in entry.webhooks]
    for index, name in enumerate(names):
        if name in names[:index]:
            yield ("webhooks", index, "name"), f"`{name}` is already defined"
    if entry.silence is not None:
        yield from _validate_silence(entry.silence)
    for section, server, token in _list_tokens(entry):
        if token and not server.is_private:
            yield (section, "token"), "`token`: it would be sent unencrypted: use https://"


def _list_tokens(entry: NotifyEntry) -> Iterator[tuple[str, ServerUrl, str]]:
    if entry.silence is not None:
        yield "silence", entry.silence.alertmanager, entry.silence.token
    if entry.annotations is not None:
        yield "annotations", entry.annotations.grafana, entry.annotations.token


def _validate_silence(entry: SilenceEntry) -> Iterator[tuple[YamlPath, str]]:
    for ineffective in find_ineffective_matchers(entry.matchers, (*PROTECTED_ALERTS, *entry.protect)):
        yield ("silence", "matchers"), f"`matchers`: {ineffective} is protected: nothing would be silenced"


def _build_config(entry: NotifyEntry) -> NotifyConfig:
    webhooks = tuple(
        Webhook(hook.name, hook.format, _build_client(f"webhook {hook.name}", hook.url, hook))
        for hook in entry.webhooks
    )
    section = entry.annotations
    grafana = None if section is None else _build_client("Grafana", section.grafana, section, section.token)
    return NotifyConfig(webhooks, None if entry.silence is None else _build_silence_config(entry.silence), grafana)


def _build_silence_config(entry: SilenceEntry) -> SilenceConfig:
    web = _build_client("Alertmanager", entry.alertmanager, entry, entry.token)
    return SilenceConfig(web, build_silence_matchers(entry.matchers, (*PROTECTED_ALERTS, *entry.protect)))


def _build_client(
    name: str, url: ServerUrl, entry: WebhookEntry | SilenceEntry | AnnotationsEntry, token: str = ""
) -> WebClient:
    """Raises ValueError for an invalid proxy variable."""
    tls = create_trust_context(entry.ca_file) if url.scheme == "https" else None
    return WebClient(name, url, tls, token).apply_proxy_choice(entry.proxy, "add `proxy: true` to its entry")
