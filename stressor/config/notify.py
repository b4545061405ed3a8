"""Load the notification file of `nightly` (docs/notify.md), reporting every error with its line.

Secrets come from separate files or environment variables, and never appear in a message. A webhook URL is a secret:
anyone who has it can post.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Annotated

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    ValidationError,
    ValidationInfo,
)

from stressor.config.schema import Name, Strict, complaint
from stressor.config.yamlfile import Place, read_yaml, refuse
from stressor.core.alert_silence import (
    SAFETY,
    Matcher,
    in_vain,
    matcher,
    may_match_all,
    silenced,
)
from stressor.remote.http import is_word
from stressor.remote.web import Address, Web, address, read_word, trust

_SOURCES = ("file", "variable")


class Format(StrEnum):
    """The payload format of a webhook."""

    SLACK = "slack"
    JSON = "json"


@dataclass(frozen=True, slots=True)
class Webhook:
    """A webhook. Messages show its name, never its URL."""

    format: Format
    web: Web


@dataclass(frozen=True, slots=True)
class Silence:
    """The alerts to silence during a run. `matchers` already exclude the protected alerts."""

    web: Web
    matchers: tuple[Matcher, ...]


@dataclass(frozen=True, slots=True)
class Notify:
    """Notification targets. Without `grafana`, runs are not annotated."""

    webhooks: tuple[Webhook, ...] = ()
    silence: Silence | None = None
    grafana: Web | None = None


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What validators need: the directory for relative paths, and the environment."""

    folder: Path
    env: Mapping[str, str] = field(repr=False)


def _around(info: ValidationInfo) -> Surroundings:
    assert isinstance(info.context, Surroundings)
    return info.context


def _path(name: str, info: ValidationInfo) -> Path:
    return _around(info).folder / os.path.expanduser(name)


def _secret(value: object, info: ValidationInfo) -> str:
    # Never show the name: the user may have pasted the secret in its place.
    source = next(iter(value)) if isinstance(value, dict) and len(value) == 1 else ""
    name = value[source] if source in _SOURCES and isinstance(value, dict) else None
    if not isinstance(name, str) or not name:
        raise ValueError("is a secret: write {file: PATH} or {variable: NAME} instead")
    if source == "file":
        return read_word(_path(name, info), "secret")
    found = _around(info).env.get(name, "").strip()
    if not found or not is_word(found):
        raise ValueError("the variable is not set, or is not a single word")
    return found


def _hook(value: object, info: ValidationInfo) -> Address:
    found = address(_secret(value, info), "credentials in the URL would not be sent")
    if not found.is_private:
        raise ValueError("it would be sent unencrypted: use https://")
    return found


def _server(value: object) -> Address:
    if not isinstance(value, str):
        raise ValueError("must be an address like https://server.example:9090")
    found = address(value.rstrip("/"), "use `token` for credentials")
    if "?" in found.path:
        raise ValueError("must not have a query string")
    return found


def _format(value: object) -> Format:
    if not isinstance(value, str) or value not in tuple(Format):
        raise ValueError(f"must be {' or '.join(Format)}")
    return Format(value)


def _ca_file(value: object, info: ValidationInfo) -> Path:
    if not isinstance(value, str):
        raise ValueError("must be a path")
    path = _path(value, info)
    trust(path)
    return path


def _matcher(value: object) -> Matcher:
    if not isinstance(value, str):
        raise ValueError('must be text like cluster="staging", in single quotes')
    return matcher(value)


def _narrow(matchers: list[Matcher]) -> list[Matcher]:
    if may_match_all(matchers):
        raise ValueError('add an exact matcher such as cluster="staging", or every alert may match')
    return matchers


Secret = Annotated[str, BeforeValidator(_secret), Field(repr=False)]
Server = Annotated[Address, BeforeValidator(_server)]
CaFile = Annotated[Path | None, BeforeValidator(_ca_file)]
Condition = Annotated[Matcher, BeforeValidator(_matcher)]


class WebhookEntry(Strict):
    """One item under `webhooks`."""

    name: Name
    format: Annotated[Format, BeforeValidator(_format)]
    url: Annotated[Address, BeforeValidator(_hook), Field(repr=False)]
    ca_file: CaFile = None


class SilenceEntry(Strict):
    """The `silence` section. `protect` adds to PROTECTED_ALERTS."""

    alertmanager: Server
    matchers: Annotated[list[Condition], AfterValidator(_narrow)]
    protect: list[Condition] = Field(default_factory=list)
    token: Secret = ""
    ca_file: CaFile = None


class AnnotationsEntry(Strict):
    """The `annotations` section."""

    grafana: Server
    token: Secret
    ca_file: CaFile = None


class NotifyEntry(Strict):
    """The whole file."""

    webhooks: list[WebhookEntry] = Field(default_factory=list)
    silence: SilenceEntry | None = None
    annotations: AnnotationsEntry | None = None


_PARTS: Mapping[tuple[str, ...], type[BaseModel]] = {
    (): NotifyEntry,
    ("webhooks",): WebhookEntry,
    ("silence",): SilenceEntry,
    ("annotations",): AnnotationsEntry,
}


def load_notify(path: Path, env: Mapping[str, str]) -> Notify:
    """Load the file and its secrets. Raises ConfigError with every error; secrets are never shown."""
    document = read_yaml(path)
    mistakes = [*document.mistakes]
    entry = NotifyEntry()
    try:
        around = Surroundings(path.absolute().parent, env)
        entry = NotifyEntry.model_validate(document.data, context=around)
    except ValidationError as error:
        places = (complaint(one, _PARTS) for one in error.errors(include_url=False))
        mistakes += [document.mistake(place, text) for place, text in places]
    else:
        mistakes += [document.mistake(place, text) for place, text in _across(entry)]
    refuse(document.path, mistakes)
    return _notify(entry)


def _across(entry: NotifyEntry) -> Iterator[tuple[Place, str]]:
    """Yield the errors that involve several fields, with their locations."""
    if not (entry.webhooks or entry.silence or entry.annotations):
        yield (), f"no notification target: add at least one of {', '.join(NotifyEntry.model_fields)}"
    names = [one.name for one in entry.webhooks]
    for at, name in enumerate(names):
        if name in names[:at]:
            yield ("webhooks", at, "name"), f"`{name}` is already defined"
    if entry.silence is not None:
        yield from _unfit(entry.silence)
    for part, server, token in _logins(entry):
        if token and not server.is_private:
            yield (part, "token"), "`token`: it would be sent unencrypted: use https://"


def _logins(entry: NotifyEntry) -> Iterator[tuple[str, Address, str]]:
    if entry.silence is not None:
        yield "silence", entry.silence.alertmanager, entry.silence.token
    if entry.annotations is not None:
        yield "annotations", entry.annotations.grafana, entry.annotations.token


def _unfit(entry: SilenceEntry) -> Iterator[tuple[Place, str]]:
    for one in in_vain(entry.matchers, (*SAFETY, *entry.protect)):
        yield ("silence", "matchers"), f"`matchers`: {one} is protected: nothing would be silenced"


def _notify(entry: NotifyEntry) -> Notify:
    return Notify(
        tuple(Webhook(one.format, _web(f"webhook {one.name}", one.url, one.ca_file)) for one in entry.webhooks),
        None if entry.silence is None else _silence(entry.silence),
        None if entry.annotations is None else _grafana(entry.annotations),
    )


def _silence(entry: SilenceEntry) -> Silence:
    web = _web("Alertmanager", entry.alertmanager, entry.ca_file, entry.token)
    return Silence(web, silenced(entry.matchers, (*SAFETY, *entry.protect)))


def _grafana(entry: AnnotationsEntry) -> Web:
    return _web("Grafana", entry.grafana, entry.ca_file, entry.token)


def _web(name: str, at: Address, ca_file: Path | None, token: str = "") -> Web:
    return Web(name, at, trust(ca_file) if at.scheme == "https" else None, token)
