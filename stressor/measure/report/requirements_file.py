"""Read the user's requirements from a YAML file."""

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from stressor.access.config.values import HEALTH_CHECK_NAME, ValueParser, parse_bool, parse_text, require_literal
from stressor.access.config.yaml_loader import (
    FileError,
    YamlDocument,
    YamlPath,
    did_you_mean,
    raise_if_errors,
    read_yaml,
)
from stressor.base.common.codes import KINDS_BY_CODE, Trait, get_finding_kind
from stressor.base.common.units import (
    parse_plain_number,
    parse_quantity,
    try_parse_number,
    try_parse_percent,
    try_parse_size,
)
from stressor.measure.report.model import PodRequirement, Requirements
from stressor.measure.report.results.assessment.model import PUBLISHED_CODES

MAX_AMOUNT = 1_000_000
MAX_ENTRIES = 20
MAX_ACCEPTED, MAX_REASON_LENGTH = 50, 300
MIN_CORES_IN_USE, MAX_CORES = 0.01, 1024
MAX_CORES_WITHOUT_SUFFIX = 64
"""A larger number is nearly always millicores without the `m`."""
MIN_MEMORY_BYTES, MAX_MEMORY_BYTES = 2**20, 2**44


def load_requirements(path: Path) -> Requirements:
    """Raises ConfigError with every invalid entry."""
    document = read_yaml(path)
    errors = list(document.errors)
    values = _parse_mapping(document, (), document.data, _PARSERS, errors)
    pods = []
    for index, entry in enumerate(values.pop("pods", ())):
        pod = _parse_mapping(document, ("pods", index), entry, _POD_PARSERS, errors)
        if isinstance(entry, dict) and not entry.keys() >= {"count", "cpu"}:
            errors.append(document.make_error(("pods", index), "pods need `count` and `cpu`: add the missing one"))
        if not errors:
            with_one_worker_lost = pod.get("with_one_worker_lost", False)
            pods.append(PodRequirement(pod["count"], pod["cpu"], pod.get("memory", 0), with_one_worker_lost))
    raise_if_errors(document.path, errors)
    return Requirements(pods=tuple(pods), **values)


def _parse_mapping(
    document: YamlDocument,
    location: YamlPath,
    data: object,
    parsers: Mapping[str, ValueParser],
    errors: list[FileError],
) -> dict[str, Any]:
    """Return the valid values by key, and add an error for each other one."""
    if not isinstance(data, dict):
        errors.append(document.make_error(location, f"expected a mapping with the keys {', '.join(parsers)}"))
        return {}
    values = {}
    for key, value in data.items():
        if key not in parsers:
            hint = did_you_mean(key, parsers) or f": use {', '.join(parsers)}"
            errors.append(document.make_error((*location, key), f"unknown key `{key}`{hint}"))
            continue
        try:
            values[key] = parsers[key](require_literal(value))
        except ValueError as error:
            errors.append(document.make_error((*location, key), f"`{key}`: {error}"))
    return values


def _parse_amount(value: object) -> float:
    amount = parse_plain_number(value)
    if not 0 < amount <= MAX_AMOUNT:
        raise ValueError(f"`{value}` is out of range: use a number above 0 and up to {MAX_AMOUNT}")
    return amount


def _parse_count(value: object) -> int:
    amount = _parse_amount(value)
    if not amount.is_integer():
        raise ValueError(f"`{value}` is not a whole number")
    return int(amount)


def _parse_millicores(value: object) -> int:
    cores = parse_quantity(value)
    if cores is None or not 0 < cores <= MAX_CORES:
        raise ValueError(f"`{value}` is not a CPU request from 1m to {MAX_CORES} cores: write it like 250m or 2")
    if cores > MAX_CORES_WITHOUT_SUFFIX and try_parse_number(value) is not None:
        problem = f"`{value}` is more than {MAX_CORES_WITHOUT_SUFFIX} cores"
        raise ValueError(f"{problem}: write {cores:g}m for millicores, or {cores * 1000:.0f}m if you mean cores")
    return max(1, math.ceil(round(cores * 1000, 6)))  # Kubernetes also rounds up.


def _parse_memory(value: object) -> int:
    size_bytes = try_parse_size(value)
    if size_bytes is None or not MIN_MEMORY_BYTES <= size_bytes <= MAX_MEMORY_BYTES:
        raise ValueError(f"`{value}` is not a memory request from 1Mi to 16Ti: write it like 256Mi or 4Gi")
    return size_bytes


def _parse_share(value: object) -> str | None:
    """Return None if the value is no percentage."""
    if not str(value).endswith("%"):
        return None
    percent = round(100 * (try_parse_percent(value) or 0.0), 6)
    if not 1 <= percent <= 100:
        raise ValueError(f"`{value}` is not a share from 1% to 100%")
    return f"{percent:g}%"


def _parse_cpu_in_use(value: object) -> str:
    if share := _parse_share(value):
        return share
    cores = parse_quantity(value)
    if cores is None or not MIN_CORES_IN_USE <= cores <= MAX_CORES:
        raise ValueError(f"`{value}` is not a share, or an amount from 10m to {MAX_CORES} cores: write 50%, 500m or 2")
    return f"{_parse_millicores(value)}m"


def _parse_memory_in_use(value: object) -> str:
    if share := _parse_share(value):
        return share
    size_bytes = try_parse_size(value)
    if size_bytes is None or not MIN_MEMORY_BYTES <= size_bytes <= MAX_MEMORY_BYTES:
        raise ValueError(f"`{value}` is not a share, or an amount from 1Mi to 16Ti: write 50% or 4Gi")
    return f"{math.ceil(size_bytes / MIN_MEMORY_BYTES)}Mi"


def _parse_list(value: object) -> list[object]:
    if not isinstance(value, list) or not 0 < len(value) <= MAX_ENTRIES:
        raise ValueError(f"must be a list of 1 to {MAX_ENTRIES} entries: start each with `- `")
    return value


def _parse_names(value: object) -> tuple[str, ...]:
    names = [parse_text(entry) for entry in _parse_list(value)]
    for number, name in enumerate(names, 1):
        # The entry is not quoted, because a URL may hold a token.
        if not HEALTH_CHECK_NAME.fullmatch(name):
            problem = f"entry {number} is not a name of up to 40 letters, digits, dots, dashes and underscores"
            raise ValueError(f"{problem}: put the URL in the inventory's `stressor_health_checks`, and its name here")
    return tuple(dict.fromkeys(names))


def _parse_accepted(value: object) -> dict[str, str]:
    if not isinstance(value, dict) or not 0 < len(value) <= MAX_ACCEPTED:
        raise ValueError(f"must have 1 to {MAX_ACCEPTED} entries like `CODE: why we can live with it`")
    codes = (*PUBLISHED_CODES, *KINDS_BY_CODE)
    reasons = {}
    for code, reason in value.items():
        if code == "completed" or Trait.FINAL in get_finding_kind(str(code)).traits:
            raise ValueError(f"`{code}` cannot be accepted: a run must end, be whole, and prove its load dead")
        if code not in codes:
            hint = did_you_mean(str(code), codes) or ": copy it from a fix in `stressor report`"
            raise ValueError(f"`{code}` is not the code of a finding or a published requirement{hint}")
        if not isinstance(reason, str) or not 0 < len(reason.strip()) <= MAX_REASON_LENGTH:
            raise ValueError(f"`{code}` needs a reason, as text of up to {MAX_REASON_LENGTH} characters")
        reasons[code] = " ".join(reason.split())
    return reasons


_PARSERS: Mapping[str, ValueParser] = {
    "pods": _parse_list,
    "api_requests_per_s": _parse_amount,
    "pod_starts_per_s": _parse_amount,
    "cpu_in_use": _parse_cpu_in_use,
    "memory_in_use": _parse_memory_in_use,
    "burst_pods": _parse_count,
    "network_gbit_per_s": _parse_amount,
    "disk_iops": _parse_amount,
    "health_checks": _parse_names,
    "needs_declared_hypervisors": parse_bool,
    "accept": _parse_accepted,
}
_POD_PARSERS: Mapping[str, ValueParser] = {
    "count": _parse_count,
    "cpu": _parse_millicores,
    "memory": _parse_memory,
    "with_one_worker_lost": parse_bool,
}
