"""The measured commands, by their input."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.commands import inputs


@dataclass(frozen=True, slots=True)
class Case:
    """Commands that read one input. `size` is the usual number of `unit`, or 0 for an input that does not grow."""

    unit: str
    size: int
    write_input: Callable[[Path, int], None]
    commands: tuple[str, ...]


INIT = "init --from-ansible hosts.yaml --cluster bench --offline --dry-run"
EXPORTER = "exporter serve --listen 127.0.0.1:0"
MAX_USUAL_CPU_S = {INIT: 3.0, EXPORTER: 1.0}
CASES = (
    Case(
        "hosts",
        1000,
        inputs.write_hosts,
        (INIT, "plan capacity --inventory inventory.yaml", "abort --print-commands --inventory inventory.yaml"),
    ),
    Case(
        "hours of a soak",
        8,
        inputs.write_soak,
        (
            "status",
            "watch --once",
            "report",
            "report -o json",
            "report -o html",
            EXPORTER,
            "exporter textfile --out run.prom",
            "history import",
        ),
    ),
    Case(
        "nights",
        90,
        inputs.write_history,
        ("history list", "history show kubelet", "compare r1 r2", "changepoints"),
    ),
    Case("kube-burner runs", 365, inputs.write_result_files, ("changepoints results",)),
    Case(
        "stacks",
        5000,
        inputs.write_profiles,
        ("profile show after.pb.gz", "profile diff before.pb.gz after.pb.gz"),
    ),
    Case("hosts of an A/B test", 2000, inputs.write_crossover, ("crossover measurements.csv",)),
    Case(
        "",
        0,
        inputs.write_nothing,
        (
            "--help",
            "docs soak",
            f"man {inputs.OUTPUT}",
            f"examples {inputs.OUTPUT}",
            "completion bash",
            "exit-codes",
            "config view",
            "manifests rbac",
            "manifests alerts",
            "manifests dashboard",
            "psi estimate --pods 500 --containers 3",
            "psi relabel --for prometheus",
            "demo --simulated",
        ),
    ),
)
