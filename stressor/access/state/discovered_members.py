"""Stores the etcd settings that were discovered on a cluster's hosts, in `discovery/CLUSTER.json`.

`plan` contacts no host and reads them from here. The file holds paths, never a key. Emergency commands do not read it.
"""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.state.lifeline import get_lifeline_path, replace_file
from stressor.base import wire
from stressor.base.common import parse_limits, userfile
from stressor.base.errors import ConfigError

SCHEMA = 1


@wire.names()
@dataclass(frozen=True, slots=True)
class StoredMember:
    """The last known settings of a host's etcd; None means never known.

    `endpoints` are the host's SSH addresses with their ports. They show whether a name still means the same machine.
    """

    endpoints: tuple[str, ...]
    distro: str | None = None
    metrics_url: str | None = None
    ca_file: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    data_dir: str | None = None
    election_timeout_s: float | None = None
    has_tls_client: bool | None = None


def get_members_path(state: Path, cluster: str) -> Path:
    """Raises ConfigError if the name is not a valid file name."""
    return state / "discovery" / get_lifeline_path(state, cluster).name


def read_members(state: Path, cluster: str) -> dict[str, StoredMember]:
    """Return the members by host name; none before the first discovery.

    Raises ConfigError if the file is unreadable, because ignoring it could loosen a limit (I11).
    """
    path = get_members_path(state, cluster)
    remedy = "remove it and run `stressor preflight`"
    try:
        return _parse_members(parse_limits.parse_json(userfile.read_bytes(path, userfile.MAX_DATA_BYTES)))
    except FileNotFoundError, NotADirectoryError:
        return {}
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    except (ValueError, TypeError) as error:
        raise ConfigError((f"{path}: damaged ({error}): {remedy}",)) from error


def write_members(state: Path, cluster: str, members: Mapping[str, StoredMember]) -> None:
    """Replace the file atomically. Raises ConfigError if the write fails."""
    path = get_members_path(state, cluster)
    document = {"schema": SCHEMA, "hosts": {name: wire.to_dict(member) for name, member in members.items()}}
    try:
        replace_file(path, json.dumps(document, indent=1).encode("ascii") + b"\n")
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _parse_members(document: object) -> dict[str, StoredMember]:
    if not isinstance(document, dict) or document.get("schema") != SCHEMA:
        raise ValueError(f"expected schema {SCHEMA}")
    if not isinstance(hosts := document.get("hosts"), dict):
        raise TypeError("`hosts` is not an object")
    return {name: _parse_member(data) for name, data in hosts.items()}


def _parse_member(data: Mapping[str, object]) -> StoredMember:
    member = wire.from_dict(StoredMember, data)
    for field in wire.get_fields(StoredMember):
        value = getattr(member, field.attribute)
        if not isinstance(value, list if field.key == "endpoints" else field.annotation):
            raise TypeError(f"{field.key} is {value!r}")
    if member.election_timeout_s is not None and not 0 < member.election_timeout_s < math.inf:
        raise ValueError(f"election_timeout_s is {member.election_timeout_s}")
    return replace(member, endpoints=tuple(map(str, member.endpoints)))
