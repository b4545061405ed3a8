"""Parse the Prometheus exposition format in tests."""

from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from stressor.report.exposition import Families

Series = tuple[str, frozenset[tuple[str, str]]]
_ABBREVIATED = frozenset("s ms us ns sec b kb mb gb tb pb m h d".split())
_RESERVED = ("_count", "_sum", "_bucket", "_gauge", "_counter", "_histogram", "_summary")


def read(page: str) -> dict[Series, float]:
    """Return every series. Asserts that none is duplicated, because Prometheus would reject the scrape."""
    found: dict[Series, float] = {}
    for family in text_string_to_metric_families(page):
        for one in family.samples:
            key = (one.name, frozenset(one.labels.items()))
            assert key not in found, key
            found[key] = one.value
    return found


def told(families: Families) -> dict[Series, float]:
    return read(generate_latest(families).decode())


def value(found: dict[Series, float], name: str, **labels: str) -> float | None:
    """Return the value of the only series with this name and at least these labels, or None."""
    wanted = set(labels.items())
    values = [number for (its, has), number in found.items() if its == name and wanted <= has]
    assert len(values) <= 1, values
    return values[0] if values else None


def mistakes(name: str) -> list[str]:
    """Approximate `promtool check metrics`, which the `prometheus` experiment runs."""
    words = name.split("_")
    found = [f"{name}: `{word}` is abbreviated" for word in words if word in _ABBREVIATED]
    found += [f"{name}: ends in {end}" for end in _RESERVED if name.endswith(end)]
    return found + ([] if name.isascii() and name.islower() else [f"{name}: other letters"])
