"""Reclaim the etcd space that a load's writes used, if the phase file asks for it. Members are processed one at a time,
each after the previous one is healthy, and the leader last."""

import json
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from stressor.cli.errand import SubcommandResult, run_subcommand
from stressor.common.concurrency import DeadlineExceeded
from stressor.controller.effects import Finish
from stressor.errors import ExitCode, StressorError
from stressor.model import Plan
from stressor.report import records
from stressor.workloads.base.driver import FactRecorder
from stressor.workloads.control_plane.analysis import DB_RECLAIMED_TOPIC
from stressor.workloads.control_plane.etcdctl_driver import list_etcd_write_steps

MAINTENANCE_LIMIT_S = 900.0
"""Per subcommand. After it no further member starts; one in progress finishes."""

MaintenanceRunner = Callable[[tuple[str, ...], float, Callable[[str], None]], SubcommandResult]


@dataclass(frozen=True, slots=True)
class SpaceReclaimer:
    """Compacts and defragments etcd after a run."""

    plan: Plan
    record_fact: FactRecorder
    print_line: Callable[[str], None]
    run_child: MaintenanceRunner = run_subcommand

    def reclaim_space(self, finish: Finish) -> None:
        """Compact, defragment and record the database sizes. Skipped after a stop, whose cause needs attention
        first."""
        steps = [step.index for step in list_etcd_write_steps(self.plan) if step.params.get("defrag") is True]
        if not steps or finish.exit_code != ExitCode.PASS:
            return
        try:
            if all(self._apply_operation(operation) for operation in ("compact", "defrag")):
                members = list(_parse_db_sizes(self._run_etcd_command("status").stdout))
                self.record_fact(steps[-1], DB_RECLAIMED_TOPIC, {"members": members})
        except (StressorError, DeadlineExceeded, OSError, RuntimeError) as error:
            self.print_line(f"space was not reclaimed: {type(error).__name__} {error}".rstrip())

    def _apply_operation(self, operation: str) -> bool:
        result = self._run_etcd_command(operation, "--confirm", self.plan.cluster)
        if result.exit_code != ExitCode.PASS:
            self.print_line(f"{operation} did not finish; run stressor etcd {operation}")
        return result.exit_code == ExitCode.PASS

    def _run_etcd_command(self, operation: str, *args: str) -> SubcommandResult:
        options = ("--cluster", self.plan.cluster, *args, "--output", "json")
        return self.run_child(
            (sys.executable, "-m", "stressor", "etcd", operation, *options), MAINTENANCE_LIMIT_S, self.print_line
        )


def _parse_db_sizes(stdout: bytes) -> Iterator[dict[str, object]]:
    """Yield each member's sizes from the output of `stressor etcd status`."""
    try:
        document = json.loads(stdout)
    except ValueError:
        return
    for member in records.get_mappings(document if isinstance(document, dict) else {}, "members"):
        yield {
            "member": records.get_text(member, "host"),
            "size_bytes": records.get_int(member, "db_size_bytes"),
            "in_use_bytes": records.get_int(member, "db_in_use_bytes"),
        }
