"""Before a soak continues: its earlier runs have ended, their load is proven dead, and the cluster is the same."""

import os
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.kube.model import Kube
from stressor.access.state.lifeline import RunEntry
from stressor.access.state.lookup import find_run_entry
from stressor.base.common.log import Logger
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import build_resume_command
from stressor.base.errors import COMPLETED_CODES, ConfigError, LockHeld, Refused
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.reader import JournalHeader, read_journal
from stressor.load.plan.service import PlanSource
from stressor.load.plan.soak_runs import SoakInputs, SoakRun, collect_soak_inputs, list_soak_runs, select_latest_part
from stressor.load.run.cleanup.service import clean_up_run
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.model import JOURNAL_SILENCE_S, RunReport
from stressor.measure.report.results.summary import summarize_run
from stressor.safety.cluster.connect import API_DEADLINE_S, load_inventory_kubeconfig

CLEANUP_LIMIT_S = 60.0


@dataclass(frozen=True, slots=True)
class StoppedSoak:
    """`latest` is the run to continue. `stopped` are it and the runs after it, if they may have left something."""

    runs: tuple[SoakRun, ...]
    latest: SoakRun
    stopped: tuple[tuple[SoakRun, RunReport], ...]


def find_stopped_soak(run: str | None) -> StoppedSoak | None:
    """Return None unless `run` was started with --for. Raises LockHeld if a run of its soak is still in progress."""
    runs = list_soak_runs(run)
    if not runs:
        return None
    # Continuing an earlier run would drop the hours and failures of those after it.
    latest = select_latest_part(runs)
    stopped = []
    for soak_run in runs[runs.index(latest) :]:
        report = summarize_run(read_journal(soak_run.path), ())
        if report.exit_code in COMPLETED_CODES:
            continue
        is_writing = report.exit_code is None and abs(time.time() - soak_run.path.stat().st_mtime) < JOURNAL_SILENCE_S
        if is_writing or _is_process_alive(soak_run.header):
            raise LockHeld(
                f"run {report.run} of this soak is still in progress; nothing was started\n"
                f"wait for it to end, or stop it: stressor abort --run {report.run}",
                code="soak-in-progress",
            )
        if report.guards:
            stopped.append((soak_run, report))
    return StoppedSoak(runs, latest, tuple(stopped))


def _is_process_alive(header: JournalHeader) -> bool:
    """A run outlives its verdict while it recovers etcd. The arguments tell it from a process that reuses its PID."""
    if header.host != socket.gethostname() or header.pid == os.getpid():
        return False
    try:
        command_line = Path(f"/proc/{header.pid}/cmdline").read_bytes()
    except OSError:
        return False
    return command_line.endswith(os.fsencode("\0".join(header.argv[1:]) + "\0"))


def clean_up_stopped_runs(soak: StoppedSoak, inventory: Inventory, log: Logger) -> None:
    """Do what `stressor cleanup` does. Raises Refused unless every host proves now that the old load is dead (I5)."""
    for run, report in soak.stopped:
        print_stderr(f"CLEANUP   run {report.run}: proving its load dead, and removing what it left")
        entry = _find_entry(run, report, inventory)
        result = clean_up_run(inventory.cluster, entry, CLEANUP_LIMIT_S, log, keep_lock=False)
        # Without the API, a pending pod could still start. Preflight judges objects that are slow to disappear.
        if any(result.host_problems.values()) or result.deleted is None:
            lines = (
                f"REFUSED: the load of run {report.run} is not proven dead. Nothing was started.",
                *result.problems,
                f"-> when the hosts and the API answer, repeat this command, or run: stressor abort --run {report.run}",
            )
            raise Refused("\n  ".join(lines), code="resume-not-proven")


def _find_entry(run: SoakRun, report: RunReport, inventory: Inventory) -> RunEntry:
    try:
        return find_run_entry(report.run)[1]
    except ConfigError:
        # The journal was copied from another machine, or the lifeline file has dropped the run.
        kubeconfig = load_inventory_kubeconfig(inventory)
    return RunEntry(
        run=report.run,
        started_unix_s=run.header.anchor_unix_s,
        deadline_unix_s=run.header.anchor_unix_s + run.inputs.for_s,
        journal_path=str(run.path),
        namespace="",
        kubeconfig_path=os.pathsep.join(kubeconfig.paths),
        hosts=tuple(guard.host for guard in report.guards),
        context=kubeconfig.context.name,
    )


def build_soak_resume_command(plan: Plan, argv: Sequence[str]) -> str:
    """Return the command that resumes the run wherever it stops, or "" if only its journal can tell what remains."""
    if plan.soak_for_s is None or plan.steps[-1].kind not in SOAK_KINDS:
        return ""
    return build_resume_command(plan.run, plan.suite, argv)


def build_soak_inputs(
    source: PlanSource, run: str, selected: str | None, kube: Kube, soak: StoppedSoak | None, resumed: ResumedRun | None
) -> SoakInputs | None:
    """Return the record for the journal of `run`; None without --for. `selected` is the value of --phases."""
    if source.soak_for_s is None:
        return None
    inputs = collect_soak_inputs(source, run, kube.get_cluster_uid(deadline_s=API_DEADLINE_S), selected)
    return inputs if soak is None or resumed is None else _continue_inputs(inputs, soak, resumed)


def _continue_inputs(inputs: SoakInputs, soak: StoppedSoak, resumed: ResumedRun) -> SoakInputs:
    """Make `inputs` those of the soak's next run. Raises ConfigError for another cluster, or LockHeld."""
    earlier = soak.latest.inputs
    if inputs.cluster_uid != earlier.cluster_uid:
        problem = f"run {resumed.run} used the cluster with UID {earlier.cluster_uid}, not {inputs.cluster_uid}"
        raise ConfigError((f"--resume: {problem}: check the kubeconfig, or start a new soak without --resume",))
    if list_soak_runs(str(soak.latest.path)) != soak.runs:
        raise LockHeld(
            "another command resumed this soak during the preflight; nothing was started\ncheck: stressor status",
            code="soak-in-progress",
        )
    phases = dict(inputs.phases)
    for part in resumed.soak_parts:
        phases[part.result.phase] = earlier.phases[part.result.phase]
    return replace(inputs, first_run=earlier.first_run, number=soak.runs[-1].inputs.number + 1, phases=phases)
