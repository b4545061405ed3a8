"""The inventory variables that stressor reads, and a parser for each.

Parsers raise ValueError with a remedy. All reject vault values and Jinja templates, which need Ansible.
The values of URLs and templates are not quoted, because they may hold a password.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from urllib.parse import urlsplit

from stressor.access.config.object_metadata import LABELS, METADATA_VARIABLES, validate_key, validate_label_value
from stressor.access.config.yaml_loader import TaggedValue, mask_key
from stressor.base.common.units import parse_duration
from stressor.base.model.hosts import Transport

ValueParser = Callable[[object], object]
_CLUSTER = re.compile(r"[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?")
_FINGERPRINT = re.compile(r"SHA256:[A-Za-z0-9+/]{43}")
_UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_NAME = re.compile(r"[A-Za-z0-9_.][-A-Za-z0-9_.]*")
_HOST_NAME = re.compile(r"(?![\d.]+$)\w[-\w.]{0,252}", re.ASCII)
INLINE_COMMENT = re.compile(r"\s[#;]")
_TRUE, _FALSE = frozenset({"true", "yes", "on", "1"}), frozenset({"false", "no", "off", "0"})


class MultipleValueErrors(ValueError):
    """Several errors in one value."""

    def __init__(self, messages: Sequence[str]) -> None:
        super().__init__("; ".join(messages))
        self.messages = tuple(messages)


def list_error_messages(error: ValueError) -> tuple[str, ...]:
    return error.messages if isinstance(error, MultipleValueErrors) else (str(error),)


def require_literal(value: object) -> object:
    """Return `value` unless it is tagged, a template or missing."""
    if isinstance(value, TaggedValue):
        raise ValueError(f"a value tagged `{value.tag}` is not supported: stressor has no vault key")
    if isinstance(value, str) and ("{{" in value or "{%" in value):
        raise ValueError("is a Jinja template, which is not supported: use a literal value")
    if value is None:
        raise ValueError("has no value")
    return value


def parse_text(value: object) -> str:
    """Parse non-empty text."""
    value = require_literal(value)
    if not isinstance(value, str) or not value.strip():
        shown = "the value" if isinstance(value, list | dict) else f"`{value}`"
        raise ValueError(f"{shown} must be text (put it in quotes if it is)")
    return value.strip()


def parse_user_name(value: object) -> str:
    """Parse a login name. Directory service names may contain `@`, a backslash or a space."""
    value = parse_text(value)
    if INLINE_COMMENT.search(value) or not value.isprintable():
        raise ValueError(f"`{value}` is not a valid user name: write the name alone, without a comment")
    return value


def parse_ip_address(value: object) -> str:
    """Parse an IP address. Host names are rejected because abort must work without DNS."""
    value = parse_text(value)
    try:
        return str(ipaddress.ip_address(value))
    except ValueError as error:
        remedy = "must be an IP address, because abort must work without DNS"
        raise ValueError(f"`{value}` {remedy}") from error


def parse_host_address(value: object) -> str:
    """Parse an IP address, or a name for DNS or ssh_config. The result is safe as an argument of ssh."""
    value = parse_text(value)
    if _HOST_NAME.fullmatch(value):
        return value
    try:
        return str(ipaddress.ip_address(value))
    except ValueError as error:
        raise ValueError(f"`{value}` must be an IP address or a host name (letters, digits, -, _ and .)") from error


def parse_port(value: object) -> int:
    """Parse a TCP port from a number or text."""
    value = require_literal(value)
    number = int(value) if isinstance(value, str) and value.isdecimal() else value
    if isinstance(number, bool) or not isinstance(number, int) or not 0 < number < 65536:
        raise ValueError(f"`{value}` is not a valid port: use 1 to 65535")
    return number


def parse_bool(value: object) -> bool:
    """Parse a boolean in any spelling that Ansible accepts."""
    value = require_literal(value)
    spelling = str(value).lower()
    if spelling not in _TRUE | _FALSE:
        raise ValueError(f"`{value}` must be true or false")
    return spelling in _TRUE


def parse_host_path(value: object) -> str:
    """Parse an absolute path on a host."""
    value = parse_text(value)
    if not value.startswith("/"):
        raise ValueError(f"`{value}` must be an absolute path on the host")
    return value


def parse_timeout(value: object) -> float:
    """Parse a duration above 0 into seconds."""
    seconds = parse_duration(require_literal(value))
    if seconds <= 0:
        raise ValueError(f"timeout is {seconds:g} s: it must be above 0")
    return seconds


def parse_url(value: object) -> str:
    """Parse an HTTP(S) URL whose host is an IP address."""
    value = parse_text(value)
    parts = urlsplit(value)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError("must look like http://127.0.0.1:2381/metrics")
    parse_ip_address(parts.hostname)
    if parts.username is not None:
        raise ValueError("credentials in a URL are not supported: remove them")
    return value


def parse_cluster_name(value: object) -> str:
    """Parse a name that is valid both as a file name and as a label value."""
    value = parse_text(value)
    if not _CLUSTER.fullmatch(value):
        raise ValueError(f"`{value}` must be lower-case letters, digits, dashes and dots, at most 63")
    return value


def parse_cluster_uid(value: object) -> str:
    """Parse the UID of the kube-system namespace, which identifies a cluster."""
    value = parse_text(value).lower()
    if not _UID.fullmatch(value):
        remedy = "kubectl get ns kube-system -o jsonpath={.metadata.uid}"
        raise ValueError(f"`{value}` is not a UID: get it with {remedy}")
    return value


def parse_server_id(value: object) -> str:
    """Parse an OpenStack server ID. Names are rejected because they can be reused."""
    value = parse_text(value).lower()
    if not _UID.fullmatch(value):
        raise ValueError(f"`{value}` is not a server ID: get it with openstack server list")
    return value


def parse_plain_name(value: object) -> str:
    """Parse a name that is passed to another program and must not look like an option."""
    value = parse_text(value)
    if not _NAME.fullmatch(value):
        raise ValueError(f"`{value}` must be letters, digits, dots, dashes and underscores")
    return value


def parse_host_key(value: object) -> str:
    """Parse a known_hosts public key (dropping its comment) or SHA256 fingerprints."""
    parts = parse_text(value).split()
    if parts and all(_FINGERPRINT.fullmatch(part) for part in parts):
        return " ".join(parts)
    if len(parts) < 2 or not parts[0].startswith(("ssh-", "ecdsa-", "sk-")):
        raise ValueError("must be a public key: `ssh-ed25519 AAAA…`, or its SHA256:…")
    return " ".join(parts[:2])


def parse_transport(value: object) -> Transport:
    """Parse the name of an SSH backend."""
    value = parse_text(value)
    if value not in tuple(Transport):
        raise ValueError(f"`{value}` is not a transport: use one of {', '.join(Transport)}")
    return Transport(value)


def parse_metadata(section: str, value: object) -> dict[str, str]:
    """Parse labels or annotations, and report every invalid entry."""
    entries = require_literal(value)
    if not isinstance(entries, dict):
        raise ValueError(f"`{entries}` must be a mapping, such as {{owner: platform}}")
    messages = []
    for key, text in entries.items():
        try:
            validate_key(key)
            if not isinstance(require_literal(text), str):
                raise ValueError("must have text as its value: put the value in quotes")
            if section == LABELS:
                validate_label_value(text)
        except ValueError as error:
            messages.append(f"`{key}` {error}")
    if messages:
        raise MultipleValueErrors(messages)
    return dict(entries)


def require_health_check_mapping(value: object) -> dict[str, object]:
    """`inventory.health_checks` parses the entries. The error does not quote the value, which may hold a secret."""
    if not isinstance(value, dict):
        raise ValueError("must be a mapping of names to URLs, such as {shop: https://shop.example/healthz}")
    for name, entry in value.items():
        settings = entry if isinstance(entry, dict) else {"url": entry}
        for key, setting in settings.items():
            if not isinstance(setting, str | int | float):
                problem = f"`{mask_key(name)}`: `{mask_key(key)}` is empty, or a list, mapping or vault value"
                raise ValueError(f"{problem}: a check takes only {', '.join(HEALTH_CHECK_KEYS)}, as plain text")
    return value


HEALTH_CHECKS_VARIABLE = "stressor_health_checks"
HEALTH_CHECK_NAME = re.compile(r"[A-Za-z0-9][-A-Za-z0-9_.]{0,39}")
HEALTH_CHECK_KEYS = ("url", "timeout", "ca_file", "token_file", "token_env", "proxy")
HOST_VARIABLES: Mapping[str, ValueParser] = {
    "ansible_host": parse_host_address,
    "ansible_port": parse_port,
    "ansible_user": parse_user_name,
    "ansible_become": parse_bool,
    "ansible_ssh_private_key_file": parse_text,
    "stressor_host_key": parse_host_key,
    "stressor_known_hosts": parse_text,
    "stressor_transport": parse_transport,
    "etcd_metrics_url": parse_url,
    "etcd_data_dir": parse_host_path,
    "stressor_etcd_none": parse_text,
    "stressor_etcd_ca_file": parse_host_path,
    "stressor_etcd_cert_file": parse_host_path,
    "stressor_etcd_key_file": parse_host_path,
    "stressor_election_timeout": parse_timeout,
    "scratch_dir": parse_host_path,
    "apiserver_url": parse_url,
    "stressor_internal_ip": parse_ip_address,
    "stressor_hypervisor": parse_text,
    "stressor_openstack_server": parse_server_id,
    "stressor_openstack_cloud": parse_plain_name,
}
CLUSTER_VARIABLES: Mapping[str, ValueParser] = {
    "stressor_cluster": parse_cluster_name,
    "stressor_kubeconfig": parse_text,
    "stressor_context": parse_text,
    "stressor_ssh_config": parse_text,
    "stressor_cluster_uid": parse_cluster_uid,
    "stressor_load_image": parse_text,
    "stressor_load_image_file": parse_text,
    "stressor_pull_secret": parse_text,
    "stressor_bystanders_none": parse_text,
    "stressor_ceph_conf": parse_text,
    "stressor_ceph_user": parse_plain_name,
    "stressor_ceph_cluster_id": parse_text,
    "disposable": parse_bool,
    "protected": parse_bool,
    "stressor_recover_unattended": parse_bool,
    "stressor_workers_only": parse_bool,
    HEALTH_CHECKS_VARIABLE: require_health_check_mapping,
    **{name: partial(parse_metadata, section) for name, (_, section) in METADATA_VARIABLES.items()},
}
_KEYS_ONLY = "passwords are not supported: use an SSH key and passwordless sudo (`sudo -n`)"
UNSUPPORTED_VARIABLES: Mapping[str, str] = {
    "ansible_ssh_args": "is not supported, and would change how the host is reached",
    "ansible_ssh_host": "is an old name: use `ansible_host`",
    "ansible_ssh_port": "is an old name: use `ansible_port`",
    "ansible_ssh_user": "is an old name: use `ansible_user`",
    "ansible_private_key_file": "is not supported: use `ansible_ssh_private_key_file`",
    "ansible_sudo": "is an old name: use `ansible_become`",
    "ansible_password": _KEYS_ONLY,
    "ansible_ssh_pass": _KEYS_ONLY,
    "ansible_ssh_password": _KEYS_ONLY,
    "ansible_become_pass": _KEYS_ONLY,
    "ansible_become_password": _KEYS_ONLY,
    "ansible_group_priority": "is not supported: set the value on the host",
}
RESTRICTED_VARIABLES: Mapping[str, tuple[str, ...]] = {
    "ansible_become_method": ("sudo",),
    "ansible_become_user": ("root",),
    "ansible_connection": ("ssh", "smart", "paramiko", "paramiko_ssh"),
}
"""Variables that are accepted only with one of these values, which match stressor's behaviour."""
