"""Run suites to their end on the lab, and read their answers."""

import json
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

DEFAULT_QUOTA_CORES = 1.0
WORKERS, WORKER_QUOTA_CORES = ("worker-a", "worker-b"), 0.5
"""With a core each, the workers can take both of the machine's cores from the control plane and fire a gate."""


@dataclass(frozen=True)
class CompletedRun:
    exit_code: int
    took_s: int
    steal_ratio: float
    report: dict

    def find_measurement(self, name):
        """Return the first phase's measurement of that name, or None."""
        return next((entry for entry in self.report["phases"][0]["figures"] if entry["name"] == name), None)

    def list_causes(self):
        """Return why the run did not pass. Its summary names a stop, or a cause outside the phases."""
        if self.exit_code == 0:
            return []
        causes = []
        for phase in self.report["phases"]:
            causes += list_phase_causes(phase)
        verdict = self.report["verdict"]
        if self.report["stop"] or not any(cause["severity"] == verdict for cause in causes):
            causes.append({"severity": verdict, "code": "", "text": self.report["summary"]})
        return [{"run": self.report["run"], **cause} for cause in causes]


def list_phase_causes(phase):
    """Return the findings behind a verdict other than pass. Without any, return the phase's reasons or its result."""
    verdict = phase["verdict"]
    if verdict == "pass":
        return []
    causes = []
    for finding in phase["findings"]:
        if finding["severity"] == verdict:
            causes.append({"severity": verdict, "code": finding["code"], "text": finding["text"]})
    if not causes:
        causes.append({"severity": verdict, "code": "", "text": "; ".join(phase["reasons"]) or phase["measured"]})
    return causes


@contextmanager
def limit_cpu(lab, nodes, cores, *options):
    def set_quota(*arguments):
        for node in nodes:
            result = lab.stressor("lab", "quota", node, *map(str, arguments))
            assert result.returncode == 0, result.stderr

    set_quota(cores, *options)
    try:
        yield
    finally:
        set_quota(DEFAULT_QUOTA_CORES)


def read_cpu_ticks():
    """Return the time that the hypervisor withheld from this machine, and the time that the machine wanted a CPU."""
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return steal, user + nice + system + irq + softirq + steal


def run_suite(lab, suite, *options, timeout_s=600.0) -> CompletedRun:
    """`suite` is a built-in suite's name or a path."""
    started_s, ticks = time.monotonic(), read_cpu_ticks()
    result = lab.stressor("run", str(suite), *options, "-o", "json", timeout_s=timeout_s)
    took_s = round(time.monotonic() - started_s)
    stolen, wanted = (after - before for before, after in zip(ticks, read_cpu_ticks(), strict=True))
    report = json.loads(result.stdout)
    assert "phases" in report, result.stderr + result.stdout
    answers = [(phase["phase"], phase["verdict"], phase["measured"]) for phase in report["phases"]]
    steal = round(stolen / wanted, 2)
    print(f"{report['run']}: exit {result.returncode} after {took_s} s, {steal:.0%} steal: {answers}", flush=True)
    return CompletedRun(result.returncode, took_s, steal, report)


def write_variant(folder, built_in, **overrides):
    """Write a phase file that includes a built-in suite's phases with other values."""
    path = folder / f"{built_in}-variant.yaml"
    path.write_text(json.dumps({"suite": built_in, "baseline": "10s", "phases": [{"from": built_in, **overrides}]}))
    return path
