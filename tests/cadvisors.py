"""Kubelet /metrics/cadvisor responses, built from labels recorded on real nodes."""

from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

FIXTURES = Path(__file__).parent / "probes" / "fixtures" / "cadvisor"
RUNTIMES = ("containerd", "crio")
PRESSURE = tuple(
    f"container_pressure_{resource}_{kind}_seconds_total"
    for resource in ("cpu", "memory", "io")
    for kind in ("waiting", "stalled")
)
_OF_A_CGROUP = ("container", "id", "image", "name", "namespace", "pod")


def cgroups(runtime: str) -> list[dict[str, str]]:
    text = (FIXTURES / f"{runtime}.txt").read_text()
    return [
        {name: sample.labels[name] for name in _OF_A_CGROUP}
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    ]


def page(runtime: str, *, pressure: float | None = 1.5) -> bytes:
    """Render a node's metrics with every pressure series at `pressure`, or without them for None."""
    seen = [_line("container_last_seen", labels, 1.7e9) for labels in cgroups(runtime)]
    if pressure is not None:
        seen += [_line(name, one, pressure) for name in PRESSURE for one in cgroups(runtime)]
    return "".join(("# TYPE container_last_seen gauge\n", *seen)).encode()


def _line(name: str, labels: dict[str, str], value: float) -> str:
    inside = ",".join(f'{label}="{text}"' for label, text in labels.items())
    return f"{name}{{{inside}}} {value} 1769503672619\n"
