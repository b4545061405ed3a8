"""Parse the YAML file of acknowledged regressions."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from stressor.access.config.yaml_loader import FileError, YamlDocument, did_you_mean, raise_if_errors, read_yaml
from stressor.track.regression.ack_matching import Ack
from stressor.track.tables.model import Cell, TableError, normalize_text, quote_value
from stressor.track.tables.times import parse_times

ACK_KEYS = ("metric", "run", "reason", "expires")


def load_acks(path: str | None) -> tuple[Ack, ...]:
    """Load the --ack file, if any. Raises ConfigError."""
    return () if path is None else parse_acks(read_yaml(Path(path)))


def parse_acks(document: YamlDocument) -> tuple[Ack, ...]:
    """Parse entries that have all ACK_KEYS as text. An ack ends at 00:00 UTC on `expires`.

    Raises ConfigError with every error and its line.
    """
    entries = document.data if isinstance(document.data, list) else []
    errors = [*document.errors]
    if not isinstance(document.data, list):
        errors.append(FileError(1, f"expected a list of entries with {', '.join(ACK_KEYS)}"))
    for index, entry in enumerate(entries):
        errors += (document.make_error((index, *location), text) for location, text in _validate_ack(entry))
    raise_if_errors(document.path, errors)
    return tuple(_build_ack(entry) for entry in entries)


def _build_ack(entry: Mapping[str, str]) -> Ack:
    metric, run, reason = (normalize_text(entry[key]).strip() for key in ACK_KEYS[:3])
    return Ack(metric, run, reason, _parse_expiry(entry["expires"]))


def _validate_ack(entry: object) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the key and message of each error in an entry."""
    if not isinstance(entry, dict):
        yield (), f"an entry must be a mapping with {', '.join(ACK_KEYS)}"
        return
    for key in entry.keys() - set(ACK_KEYS):
        yield (key,), f"unknown key `{key}`{did_you_mean(key, ACK_KEYS)}"
    for key in ACK_KEYS:
        value = entry.get(key)
        if key not in entry:
            yield (), f"`{key}` is missing"
        elif value is None or not str(value).strip():
            yield (key,), f"`{key}` is empty. Give it a value"
        elif not isinstance(value, str):
            yield (key,), f"`{key}` must be text: put it in quotes"
        elif key == "expires":
            try:
                _parse_expiry(value)
            except ValueError as error:
                yield (key,), f"`expires` must be a date like 2027-01-31: {error}"


def _parse_expiry(text: str) -> float:
    """Return the Unix time at which an acknowledgement expires. Raises ValueError."""
    try:
        times = parse_times([Cell(0, text)])
    except TableError as error:
        raise ValueError(f"{quote_value(text)} is ambiguous") from error
    (at_s,) = times.values
    if at_s is None or not times.is_calendar:
        raise ValueError(f"{quote_value(text)} is not a date")
    return at_s
