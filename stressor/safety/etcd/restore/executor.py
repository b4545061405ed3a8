"""Perform the steps of a restore, one action at a time and on all its hosts in parallel."""

import os
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby
from pathlib import Path

from stressor.access.ssh.base import CommandOutcome, Completed, Unreachable
from stressor.base.common.concurrency import Deadline
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.text import format_name_list
from stressor.base.errors import RemoteError
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.restore_steps.control_plane import KUBERNETES_CHECKS
from stressor.safety.etcd.recover.restore_steps.etcdutl import build_verify_step
from stressor.safety.etcd.recover.restore_steps.model import (
    Argv,
    FileCopy,
    FileLocation,
    HostGroup,
    RestoreAction,
    RestoreStep,
)
from stressor.safety.etcd.recover.steps import ABORT_LIMIT_S
from stressor.safety.etcd.restore import verification
from stressor.safety.etcd.restore.connections import HostConnections, describe_failure, map_in_parallel
from stressor.safety.etcd.restore.model import STEP_LIMIT_S, RestoreProgress, StageFailure
from stressor.safety.etcd.restore.transfer import copy_file

STALL_LIMIT_S = 900.0
"""How long a step on the whole database may show no progress. One fsync shows none: 8 GiB at 10 MiB/s."""
MIN_PROGRESS_BYTES = 2**20
"""An idle process also reads and writes a little."""
PROGRESS_INTERVAL_S = 20.0
SECRETS_LIMIT_S = 10.0
"""How long an API server that accepts writes may fail to list the Secrets. Waiting does not bring a key back."""
START_LIMIT_S = 300.0
"""How long etcd, the API servers or the nodes may take to pass their check."""
POLL_INTERVAL_S = 0.5
NODE_POLL_INTERVAL_S = 3.0
_DATA_ACTIONS = frozenset(
    {
        RestoreAction.COPY_DATA,
        RestoreAction.SAVE_SNAPSHOT,
        RestoreAction.CHECK_SNAPSHOT,
        RestoreAction.STAGE,
        RestoreAction.VERIFY,
    }
)
_DONE_LINE = "\nstressor-restore done\n"
_RUNNING_LINE = b"\nstressor-restore running\n"
_CANCEL_COMMAND = ("touch", "/run/stressor/restore/cancel")

Stage = Sequence[RestoreStep]
"""Consecutive steps with the same action."""


def list_stages(steps: Iterable[RestoreStep]) -> list[Stage]:
    """Return the steps that stressor performs. The others are for the operator, before or after the restore."""
    performed = [step for step in steps if step.hosts and step.commands and step.condition is None]
    return [list(stage) for _, stage in groupby(performed, key=lambda step: step.action)]


@dataclass(frozen=True, slots=True)
class HostResult:
    """The result of a step on one host. `problem` is empty if the host confirmed it."""

    host: str
    output: str = ""
    problem: str = ""
    is_unreachable: bool = False


def run_step(connections: HostConnections, step: RestoreStep, host: str) -> HostResult:
    """Run the step's commands on `host`, and wait as long as they read or write."""
    limit_s = STALL_LIMIT_S if step.action in _DATA_ACTIONS else STEP_LIMIT_S
    command, started_s = _build_step_command(step), time.monotonic()
    deadline, last_io_bytes = Deadline.after(limit_s), 0
    while not deadline.is_expired():
        outcome = connections.run(host, command, STEP_LIMIT_S)
        if not isinstance(outcome, Completed) or not outcome.stdout.endswith(_RUNNING_LINE):
            return _parse_step_result(host, outcome)
        io_bytes = sum(int(counter) for counter in outcome.stdout.split() if counter.isdigit())
        # The counters start from zero with each command.
        has_progress = abs(io_bytes - last_io_bytes) >= MIN_PROGRESS_BYTES
        if has_progress:
            deadline, last_io_bytes = Deadline.after(limit_s), io_bytes
        activity = "reading or writing" if has_progress else "waiting"
        print_progress(f"          {host}: still {activity} after {time.monotonic() - started_s:.0f} s")
    # This ends only a temporary etcd, which would block the next attempt. A command that moves data is never killed.
    connections.run(host, _CANCEL_COMMAND, STEP_LIMIT_S)
    problem = f"{host}: no progress for {limit_s:.0f} s. This step or an earlier one may still run. Check the disk"
    return HostResult(host, problem=problem)


def _parse_step_result(host: str, outcome: CommandOutcome) -> HostResult:
    """Only the script's last line confirms a step (I4)."""
    output = outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else ""
    if output.endswith(_DONE_LINE):
        return HostResult(host, output.removesuffix(_DONE_LINE))
    problem = f"{host}: {describe_failure(outcome)}"
    return HostResult(host, problem=problem, is_unreachable=isinstance(outcome, Unreachable))


def _build_step_command(step: RestoreStep) -> Argv:
    attempt_id = os.urandom(8).hex()
    words = [attempt_id, f"{PROGRESS_INTERVAL_S:g}"]
    for command in (step.done_if, step.background, *step.commands):
        words += [str(len(command)), *command]
    return ("sh", "-c", load_scripts("stressor.safety.etcd.restore", "step"), "stressor-restore", *words)


def run_stage(connections: HostConnections, stage: Stage) -> list[HostResult]:
    return map_in_parallel(lambda task: run_step(connections, *task), _list_tasks(stage))


def _list_tasks(stage: Stage) -> list[tuple[RestoreStep, str]]:
    return [(step, host) for step in stage for host in step.hosts]


def list_problems(results: Iterable[HostResult]) -> list[str]:
    return [result.problem for result in results if result.problem]


@dataclass(frozen=True, slots=True)
class StageChecker:
    """Repeats the steps that wait for something to start. Each method returns the problems that remain."""

    connections: HostConnections
    limit_s: float = START_LIMIT_S

    def repeat(self, attempt: Callable[[], list[str]], interval_s: float = POLL_INTERVAL_S) -> list[str]:
        deadline = Deadline.after(self.limit_s)
        while (problems := attempt()) and not deadline.is_expired():
            time.sleep(interval_s)
        return problems

    def run_on_one_host(self, stage: Stage) -> HostResult:
        """Try the hosts in turn, so that one broken API server does not hold up the cluster."""
        for step, host in _list_tasks(stage):
            result = run_step(self.connections, step, host)
            if not result.problem:
                break
        return result

    def check_kubernetes(self, stage: Stage, nodes: Sequence[str], warn: Callable[[str], None]) -> list[str]:
        """Run one stage of `build_kubernetes_check_steps`. `warn` gets what it could not check."""
        match stage[0].action:
            case RestoreAction.CHECK_NODES:
                return self.check_nodes(stage, nodes, warn)
            case RestoreAction.CHECK_CONTROLLERS:
                return self.check_controllers(stage, warn)
            case RestoreAction.CHECK_SECRETS:
                return replace(self, limit_s=min(self.limit_s, SECRETS_LIMIT_S)).check_each_host(stage)
            case _:
                return self.check_each_host(stage)

    def check_controllers(self, stage: Stage, warn: Callable[[str], None]) -> list[str]:
        watch = verification.ControllerWatch()

        def attempt() -> list[str]:
            results = run_stage(self.connections, stage)
            watch.observe("\n".join(result.output for result in results))
            return list_problems(results) or watch.list_problems()

        problems = self.repeat(attempt, NODE_POLL_INTERVAL_S)
        if watch.unelected:
            names = " and ".join(sorted(watch.unelected))
            warn(f"without leader election in kube-system, only the process and any pod of {names} were checked")
        return problems

    def check_each_host(self, stage: Stage) -> list[str]:
        pending = _list_tasks(stage)

        def attempt() -> list[str]:
            results = map_in_parallel(lambda task: run_step(self.connections, *task), pending)
            pending[:] = [task for task, result in zip(pending, results, strict=True) if result.problem]
            return list_problems(results)

        return self.repeat(attempt)

    def check_nodes(self, stage: Stage, hosts: Sequence[str], warn: Callable[[str], None]) -> list[str]:
        """Wait until the nodes of `hosts` are Ready. `warn` gets the nodes that were not checked."""
        watch = verification.NodeWatch()

        def find_node(host: str) -> str | None:
            return watch.find_node(host, (route.address for route in self.connections.hosts[host].routes))

        def attempt() -> list[str]:
            result = self.run_on_one_host(stage)
            if result.problem:
                return [result.problem]
            watch.observe(result.output)
            problems = {host: watch.describe_problem(find_node(host)) for host in hosts}
            return [f"{host}: {problem}" for host, problem in problems.items() if problem]

        problems = self.repeat(attempt, NODE_POLL_INTERVAL_S)
        if unchecked := sorted(watch.addresses.keys() - set(map(find_node, hosts))):
            warn(f"these nodes were not checked, and their kubelets not restarted: {format_name_list(unchecked)}")
        return problems


@dataclass(slots=True)
class RestoreExecutor:
    """Performs the stages that `progress` does not list as done.

    `save` writes `progress` to disk. `snapshot_path` is the verified snapshot, if the source is one.
    """

    checker: StageChecker
    progress: RestoreProgress
    save: Callable[[], None]
    snapshot_path: Path | None = None
    announce: Callable[[int, int, Stage], None] = field(default=lambda _number, _count, _stage: None)

    def run(self, steps: Sequence[RestoreStep]) -> StageFailure | None:
        """Return the first failure, or None. Raises JournalError, and then no further command has run."""
        powered_off = self.progress.plan.choice.powered_off
        stages = list_stages(_remove_hosts(step, powered_off) for step in steps)
        for number, stage in enumerate(stages, 1):
            action = stage[0].action
            if action in self.progress.done:
                continue
            self.announce(number, len(stages), stage)
            if action not in self.progress.started:
                self.progress.started.append(action)
            # Without this record, a later attempt could mix a new source with data that was already swapped.
            self.save()
            if problems := self._perform(stage):
                return StageFailure(action, tuple(problems))
            self.progress.done.append(action)
        self.save()
        return None

    def _perform(self, stage: Stage) -> list[str]:
        connections, plan = self.checker.connections, self.progress.plan
        match stage[0].action:
            case RestoreAction.STOP_LOAD:
                return self._stop_load(stage[0])
            case RestoreAction.COPY_SNAPSHOT:
                assert stage[0].copy is not None
                return self._copy_snapshot(stage[0].copy)
            case RestoreAction.CHECK_HOST:
                results = run_stage(connections, stage)
                outputs = {result.host: result.output for result in results}
                return list_problems(results) or verification.find_older_programs(outputs, plan)
            case RestoreAction.CHECK_SNAPSHOT:
                results = run_stage(connections, stage)
                outputs = {result.host: result.output for result in results}
                return list_problems(results) or verification.find_snapshot_problems(outputs, plan)
            case RestoreAction.VERIFY:
                return self.checker.repeat(partial(self._verify_members, stage))
            case RestoreAction.SUSPEND_JOBS:
                return self.checker.repeat(lambda: list_problems([self.checker.run_on_one_host(stage)]))
            case RestoreAction.RESTART_KUBELETS:
                self._restart_kubelets(stage)
                return []
            case action if action in KUBERNETES_CHECKS:
                return self.checker.check_kubernetes(stage, self.progress.list_reachable_nodes(), self._warn)
            case _:
                return list_problems(run_stage(connections, stage))

    def _warn(self, warning: str) -> None:
        if warning not in self.progress.warnings:
            self.progress.warnings.append(warning)

    def _stop_load(self, step: RestoreStep) -> list[str]:
        outcome = self.checker.connections.run(HostGroup.OPERATOR, step.commands[0], ABORT_LIMIT_S)
        if not isinstance(outcome, Completed):
            return [f"`stressor abort`: {describe_failure(outcome)}"]
        output, powered_off = outcome.stdout.decode("utf-8", "replace"), self.progress.plan.choice.powered_off
        problems, warnings = verification.evaluate_abort(outcome.returncode, output, powered_off)
        for warning in warnings:
            self._warn(warning)
        return problems

    def _copy_snapshot(self, copy: FileCopy) -> list[str]:
        # The verified file may be an unpacked copy of the one that the operator named.
        source = copy.source if self.snapshot_path is None else FileLocation("", str(self.snapshot_path))
        try:
            copy_file(self.checker.connections, source, copy.targets)
        except (RemoteError, OSError) as error:
            return [str(error)]
        return []

    def _verify_members(self, stage: Stage) -> list[str]:
        result = self.checker.run_on_one_host(stage)
        plan, hash_revision = self.progress.plan, verification.choose_hash_revision(result.output)
        if hash_revision is not None:
            result = self.checker.run_on_one_host([build_verify_step(plan.inputs, hash_revision)])
        return list_problems([result]) or verification.find_member_problems(result.output, plan, hash_revision)

    def _restart_kubelets(self, stage: Stage) -> None:
        """A dead worker does not stop a restore. A reachable one whose kubelet fails is found by the last check."""
        results = run_stage(self.checker.connections, stage)
        self.progress.unreachable_nodes = [result.host for result in results if result.is_unreachable]
        for problem in list_problems(results):
            self._warn(f"the kubelet was not restarted on {problem}")


def _remove_hosts(step: RestoreStep, hosts: Sequence[str]) -> RestoreStep:
    return replace(step, hosts=tuple(host for host in step.hosts if host not in hosts))
