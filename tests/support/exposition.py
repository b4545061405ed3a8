"""Parse the Prometheus exposition format in tests."""

from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from stressor.track.exporter.families import MetricFamilies

Series = tuple[str, frozenset[tuple[str, str]]]
_ABBREVIATED = frozenset("s ms us ns sec b kb mb gb tb pb m h d".split())
_RESERVED = ("_count", "_sum", "_bucket", "_gauge", "_counter", "_histogram", "_summary")


def parse_exposition(page: str) -> dict[Series, float]:
    """Return every series. Asserts that none is duplicated, because Prometheus would reject the scrape."""
    series: dict[Series, float] = {}
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            key = (sample.name, frozenset(sample.labels.items()))
            assert key not in series, key
            series[key] = sample.value
    return series


def scrape_families(families: MetricFamilies) -> dict[Series, float]:
    return parse_exposition(generate_latest(families).decode())


def get_value(series: dict[Series, float], name: str, **labels: str) -> float | None:
    """Return the value of the only series with this name and at least these labels, or None."""
    required = set(labels.items())
    values = [
        number
        for (series_name, series_labels), number in series.items()
        if series_name == name and required <= series_labels
    ]
    assert len(values) <= 1, values
    return values[0] if values else None


def lint_metric_name(name: str) -> list[str]:
    """Approximate `promtool check metrics`, which the `prometheus` experiment runs."""
    parts = name.split("_")
    problems = [f"{name}: `{part}` is abbreviated" for part in parts if part in _ABBREVIATED]
    problems += [f"{name}: ends in {end}" for end in _RESERVED if name.endswith(end)]
    return problems + ([] if name.isascii() and name.islower() else [f"{name}: other letters"])
