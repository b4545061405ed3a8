"""Kubelet /metrics/cadvisor responses, built from labels recorded on real nodes."""

from prometheus_client.parser import text_string_to_metric_families

from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "cadvisor"
RUNTIMES = ("containerd", "crio")
PRESSURE = tuple(
    f"container_pressure_{resource}_{kind}_seconds_total"
    for resource in ("cpu", "memory", "io")
    for kind in ("waiting", "stalled")
)
_CGROUP_LABELS = ("container", "id", "image", "name", "namespace", "pod")


def list_cgroup_labels(runtime: str) -> list[dict[str, str]]:
    text = (FIXTURES / f"{runtime}.txt").read_text()
    return [
        {name: sample.labels[name] for name in _CGROUP_LABELS}
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    ]


def render_cadvisor_metrics(runtime: str, *, pressure: float | None = 1.5) -> bytes:
    """Render a node's metrics with every pressure series at `pressure`, or without them for None."""
    lines = [_format_sample("container_last_seen", labels, 1.7e9) for labels in list_cgroup_labels(runtime)]
    if pressure is not None:
        lines += [_format_sample(name, cgroup, pressure) for name in PRESSURE for cgroup in list_cgroup_labels(runtime)]
    return "".join(("# TYPE container_last_seen gauge\n", *lines)).encode()


def _format_sample(name: str, labels: dict[str, str], value: float) -> str:
    label_text = ",".join(f'{label}="{text}"' for label, text in labels.items())
    return f"{name}{{{label_text}}} {value} 1769503672619\n"
