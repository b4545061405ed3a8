"""The journal of a restore: its plan and how far it has come, so that the same command can continue it.

It holds names, paths and checksums, and no data of the cluster. Unlike a recovery's checkpoint it never expires,
because no timer undoes half a restore.
"""

import contextlib
import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from stressor.access.state.lifeline import replace_file
from stressor.base import wire
from stressor.base.errors import JournalError
from stressor.safety.etcd.model.readings import ClientFiles, Distro
from stressor.safety.etcd.recover.restore_steps.model import (
    ApiHost,
    EtcdTools,
    FileLocation,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
)
from stressor.safety.etcd.restore.model import RestoreChoice, RestorePlan, RestoreProgress

SCHEMA_VERSION = 1
_READ_ERRORS = (OSError, ValueError, KeyError, TypeError)


@dataclass(frozen=True, slots=True)
class RestoreJournal:
    """The journals of one cluster's restores. Each method raises JournalError."""

    folder: Path

    @property
    def path(self) -> Path:
        return self.folder / "unfinished.json"

    def load(self) -> RestoreProgress | None:
        """Return the unfinished restore, if there is one. An unreadable file does not mean that there is none (I11)."""
        try:
            return _read_progress(self.path)
        except FileNotFoundError:
            return None
        except _READ_ERRORS as error:
            raise JournalError(f"{self.path}: the unfinished restore cannot be read: {error}") from error

    def read_age_s(self) -> float:
        """Return the time since the unfinished restore was last journaled."""
        try:
            return time.time() - self.path.stat().st_mtime
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be read: {error.strerror}") from error

    def find_restored_revision(self) -> int:
        """Return the highest revision with which an earlier restore has started etcd, or 0."""
        revisions = [0]
        for path in self.folder.glob("*.json"):
            # An old journal that cannot be read must not prevent a restore.
            with contextlib.suppress(*_READ_ERRORS):
                progress = _read_progress(path)
                if RestoreAction.START_ETCD in progress.started:
                    revisions.append(progress.plan.first_revision)
        return max(revisions)

    def save(self, progress: RestoreProgress) -> None:
        text = json.dumps({"schema_version": SCHEMA_VERSION, "restore": wire.to_dict(progress)}, indent=2)
        try:
            replace_file(self.path, f"{text}\n".encode())
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be written: {error.strerror}") from error

    def close(self, name: str) -> None:
        """Keep the journal as `name`.json. The next command then plans a new restore."""
        try:
            self.path.replace(self.folder / f"{name}.json")
        except FileNotFoundError:
            return
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be renamed: {error.strerror}") from error


def _read_progress(path: Path) -> RestoreProgress:
    document = json.loads(path.read_bytes())
    if document["schema_version"] != SCHEMA_VERSION:
        raise ValueError(f"it has version {document['schema_version']}, and this release reads {SCHEMA_VERSION}")
    return _parse_progress(document["restore"])


def _parse_fields(cls: type, data: Any) -> dict[str, Any]:
    """Return the arguments of `cls`, with tuples in place of JSON's lists."""
    arguments = wire.to_arguments(cls, data)
    return {name: tuple(value) if isinstance(value, list) else value for name, value in arguments.items()}


def _parse_optional(cls: type, data: Any) -> Any:
    return None if data is None else cls(**_parse_fields(cls, data))


def _parse_progress(data: Any) -> RestoreProgress:
    values = wire.to_arguments(RestoreProgress, data)
    values["plan"] = _parse_plan(values["plan"])
    for name in ("started", "done"):
        values[name] = [RestoreAction(action) for action in values[name]]
    return RestoreProgress(**values)


def _parse_plan(data: Any) -> RestorePlan:
    values = _parse_fields(RestorePlan, data)
    choice = _parse_fields(RestoreChoice, values["choice"])
    choice["snapshot"] = _parse_optional(FileLocation, choice["snapshot"])
    values["choice"] = RestoreChoice(**choice)
    values["inputs"] = _parse_inputs(values["inputs"])
    return RestorePlan(**values)


def _parse_inputs(data: Any) -> RestoreInputs:
    values = _parse_fields(RestoreInputs, data)
    for name in ("members", "dropped", "lost"):
        values[name] = tuple(map(_parse_member, values[name]))
    values["snapshot"] = _parse_optional(FileLocation, values["snapshot"])
    values["api_hosts"] = tuple(ApiHost(**_parse_fields(ApiHost, api_host)) for api_host in values["api_hosts"])
    return RestoreInputs(**values)


def _parse_member(data: Any) -> RestoreMember:
    values = _parse_fields(RestoreMember, data)
    values["distro"] = None if values["distro"] is None else Distro(values["distro"])
    values["client_files"] = _parse_optional(ClientFiles, values["client_files"])
    values["tools"] = _parse_optional(EtcdTools, values["tools"])
    return RestoreMember(**values)
