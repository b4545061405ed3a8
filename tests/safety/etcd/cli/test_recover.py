"""Plans, option checks and verdicts of `stressor recover`."""

import json
import os
import re
import shlex
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.ssh.base import Completed
from stressor.base.errors import ConfigError, ExitCode
from stressor.base.model.hosts import Host, Route
from stressor.safety.etcd.cli.recover import recover as command_line
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover import service as recover_service
from stressor.safety.etcd.recover.executor import PlanResult, RecoveryResult
from stressor.safety.etcd.recover.model import (
    ManualCommand,
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    RecoveryStep,
    StepAction,
)
from stressor.safety.etcd.recover.render import format_recovery_next_step, render_decisions, render_manual_steps
from stressor.safety.etcd.recover.service import RecoveryRequest
from stressor.safety.etcd.recover.step_runner import (
    SshStepRunner,
    StepResult,
    StepRunner,
    StepState,
    evaluate_step,
    load_recovery_script,
)
from stressor.safety.etcd.recover.target import create_recovery_id
from stressor.safety.etcd.recover.verdict import (
    evaluate_recovery,
    render_result_json,
    render_result_text,
    render_stage_progress,
)
from stressor.safety.etcd.recover.verification import MonitoringResult
from tests.support import etcd_clusters
from tests.support.child_process import run_isolated
from tests.support.etcd_members import MEMBER_LIST, make_status
from tests.support.line_width import find_wide_lines

HEAVY = "kubernetes ansible ansible_runner rich pydantic sqlalchemy jinja2"
NO_QUORUM = (etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
HEALTHY = tuple(etcd_clusters.healthy(host) for host in etcd_clusters.HOSTS)


def run_recover(state: Path, *words: str) -> tuple[int, str, str]:
    process = run_isolated(sys.executable, "-m", "stressor", "recover", *words, state=state)
    return process.returncode, process.stdout, process.stderr


@pytest.mark.slow
def test_unreachable_cluster_is_refused_with_code_and_reason(state: Path) -> None:
    code, out, _ = run_recover(state, "-o", "json")
    document = json.loads(out)
    assert (code, document["exit_code"], document["verdict"]) == (3, 3, "refused, nothing was done")
    refusal = document["decisions"][0]["Refusal"]
    assert refusal["code"] == "majority-unreachable"
    assert "cp1 is unreachable" in refusal["reasons"][0]
    assert document["next_command"]
    assert not (state / "recover").exists()


@pytest.mark.slow
def test_confirmed_recovery_that_refuses_is_journaled(state: Path) -> None:
    # The budget leaves no time to repeat the abort.
    code, out, _ = run_recover(state, "--confirm", "c", "--budget", "5")
    assert code == 3
    assert "VERDICT  refused, nothing was done" in out
    assert "abort unknown: exit 4: cp1 (" in out
    (journal,) = (state / "recover" / "c").glob("*.jsonl")
    assert '"event.RecoveryEnded"' in journal.read_text()


def test_confirm_with_wrong_cluster_name_is_a_config_error(state: Path) -> None:
    args, env = ["--confirm", "d"], {"STRESSOR_STATE": str(state)}
    result = CliRunner().invoke(command_line, args, env=env)
    assert isinstance(result.exception, ConfigError)
    assert str(result.exception) == "--confirm d does not match the cluster name, c"
    assert not (state / "recover").exists()


def test_script_option_prints_the_recovery_script() -> None:
    assert CliRunner().invoke(command_line, ["--script"]).stdout == load_recovery_script().decode()


@pytest.mark.slow
@pytest.mark.ci
def test_i6_recover_imports_nothing_heavy(state: Path) -> None:
    code = f"""
import sys
import stressor.main, stressor.safety.etcd.cli.recover
import stressor.safety.etcd.recover.service, stressor.safety.etcd.cli.ansible
print(sorted(set(sys.modules) & set({HEAVY!r}.split())))
"""
    assert run_isolated(sys.executable, "-c", code, state=state).stdout == "[]\n"


@pytest.mark.parametrize("distro", Distro)
def test_plans_wrap_prose_and_keep_each_command_on_one_line(distro: Distro) -> None:
    decisions = etcd_clusters.decide(
        *(etcd_clusters.stopped(host, distro) for host in etcd_clusters.HOSTS), majority_gone=True
    )
    output = render_decisions(decisions)
    assert find_wide_lines(output) == []
    for step in (step for decision in decisions if isinstance(decision, RecoveryPlan) for step in decision.steps):
        assert f" {shlex.join(step.argv)}\n" in output


def test_manual_commands_are_not_truncated() -> None:
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))
    lost = frozenset({"n2", "n3"})
    (refusal,) = etcd_clusters.decide(*facts, without=lost, confirmed_cluster="prod", majority_gone=True)
    assert isinstance(refusal, RecoveryRefusal)
    output = render_decisions((refusal,))
    lines = [line for line in output.replace("\\\n", "").splitlines() if "--mark-compacted" in line]
    (command,) = (step.command for step in refusal.manual_steps if "--mark-compacted" in step.command)
    assert [shlex.split(line) for line in lines] == [shlex.split(command)]


def test_manual_step_is_continued_only_between_its_commands() -> None:
    first, second = shlex.join(("mv", "/x  y/z", "/" + "a" * 200)), shlex.join(("sh", "-c", "b'c && d"))
    _, _, *lines = render_manual_steps([ManualCommand("n1", f"{first} && {second}")])
    assert lines == [f"    {first} \\", f"    && {second}"]


def test_next_command_repeats_the_given_options() -> None:
    options = etcd_clusters.OPTIONS
    plan = etcd_clusters.decide(*NO_QUORUM)[0]
    assert format_recovery_next_step(plan, options) == "stressor recover --cluster prod --confirm prod"
    away = etcd_clusters.decide(
        etcd_clusters.stopped("n1"), etcd_clusters.leaderless("n2"), etcd_clusters.unreachable("n3")
    )[-1]
    assert format_recovery_next_step(away, options) == "stressor recover --cluster prod --without n3"
    manual_options = replace(options, target_args=("--host", "10.0.0.1"), cluster="by-hand", yes=True)
    output = "stressor recover --host 10.0.0.1 --yes --confirm by-hand"
    assert format_recovery_next_step(plan, manual_options) == output
    proving = replace(options, prove=True)
    assert format_recovery_next_step(plan, proving) == "stressor recover --cluster prod --prove --confirm prod"
    assert format_recovery_next_step(away, proving) == "stressor recover --cluster prod --prove --without n3"
    proof = RecoveryRefusal((), "stressor diagnose --prove")
    assert format_recovery_next_step(proof, options) == "stressor diagnose --cluster prod --prove"


def test_recovery_ids_differ_within_one_second() -> None:
    names = {create_recovery_id(1_800_000_000.4, random_bytes) for random_bytes in (b"\0\1\2", b"\0\1\3")}
    assert len(names) == 2
    assert all(re.fullmatch("[a-z0-9-]+", name) for name in names)


def test_manual_clusters_get_separate_journal_directories(tmp_path: Path) -> None:
    def get_journal_dir(*names: str) -> Path:
        hosts = tuple(Host(name, (Route(name),)) for name in names)
        options = replace(etcd_clusters.OPTIONS, cluster="by-hand", target_args=("--host", names[0]))
        return RecoveryRequest(hosts, options, tmp_path, 1.0, 1.0).folder

    assert get_journal_dir("10.0.0.1", "10.0.0.2") == get_journal_dir("10.0.0.2", "10.0.0.1")
    assert get_journal_dir("10.0.0.1", "10.0.0.2") != get_journal_dir("10.0.0.1", "10.0.0.3")


def make_result(
    decision: RecoveryDecision, facts: tuple[MemberFacts, ...], *, has_acted: bool = True, in_time: bool = True
) -> RecoveryResult:
    plan = next(candidate for candidate in etcd_clusters.decide(*NO_QUORUM) if isinstance(candidate, RecoveryPlan))
    refused = StepResult("n1", StepAction.CONTINUE, StepState.REFUSED, "pid 812 is another process now")
    plan_results = (PlanResult(plan, (refused,), False),) if has_acted else ()
    return RecoveryResult(decision, etcd_clusters.diagnose_facts(*facts), NO_QUORUM, facts, plan_results, in_time)


API_FAILURE = StepResult("n2", StepAction.READY, StepState.FAILED, "curl: (7) Connection refused")
UNREADY = MonitoringResult(300.0, (), servers=(API_FAILURE,))
STUCK = RecoveryRefusal(("n1: wedged",), "stressor diagnose --prove")


@pytest.mark.parametrize(
    ("ended", "watched", "code"),
    [
        (make_result(NoActionNeeded("well"), HEALTHY), MonitoringResult(300.0, ()), ExitCode.PASS),
        (make_result(NoActionNeeded("well"), HEALTHY, has_acted=False), None, ExitCode.PASS),
        (make_result(NoActionNeeded("well"), HEALTHY), MonitoringResult(9.0, ("no leader",)), ExitCode.FAILED),
        (make_result(STUCK, HEALTHY), MonitoringResult(300.0, ()), ExitCode.UNVERIFIED_HOSTS),
        (make_result(NoActionNeeded("well"), HEALTHY), MonitoringResult(300.0, (), 40.0), ExitCode.UNVERIFIED_HOSTS),
        (make_result(NoActionNeeded("well"), HEALTHY), UNREADY, ExitCode.UNVERIFIED_HOSTS),
        (
            make_result(STUCK, tuple(map(etcd_clusters.unreachable, etcd_clusters.HOSTS))),
            None,
            ExitCode.UNVERIFIED_HOSTS,
        ),
        (make_result(STUCK, NO_QUORUM), None, ExitCode.FAILED),
        (make_result(STUCK, NO_QUORUM, has_acted=False), None, ExitCode.REFUSED),
        (make_result(etcd_clusters.decide(*NO_QUORUM)[0], NO_QUORUM, in_time=False), None, ExitCode.BUDGET),
    ],
)
def test_text_json_and_exit_code_share_one_verdict(
    ended: RecoveryResult, watched: MonitoringResult | None, code: ExitCode
) -> None:
    outcome = evaluate_recovery(ended, watched)
    document = json.loads(render_result_json(ended, watched, etcd_clusters.OPTIONS))
    output = render_result_text(ended, watched, etcd_clusters.OPTIONS)
    assert outcome.code is code
    assert (document["exit_code"], document["verdict"]) == (int(code), outcome.verdict)
    assert f"VERDICT  {outcome.verdict}\n" in output
    assert find_wide_lines(output) == []


def test_unready_api_server_is_named_with_a_log_command() -> None:
    result = make_result(NoActionNeeded("well"), HEALTHY)
    assert evaluate_recovery(result, UNREADY).verdict == "etcd is recovered, the API server is not ready on n2"
    output = render_result_text(result, UNREADY, etcd_clusters.OPTIONS)
    assert "API server of n2: curl: (7) Connection refused" in output
    assert output.endswith("next     on n2: journalctl -n 200 -u kubelet.service\n")


def test_i11_the_verdict_says_when_no_api_server_was_checked() -> None:
    result = make_result(NoActionNeeded("well"), HEALTHY)
    ready = MonitoringResult(300.0, (), servers=(replace(API_FAILURE, state=StepState.DONE),))
    assert evaluate_recovery(result, ready).verdict == "recovered"
    for unchecked in (MonitoringResult(300.0, ()), None):
        assert "none was checked" in evaluate_recovery(result, unchecked).verdict


def test_a_unit_that_is_not_active_is_named_in_the_verdict() -> None:
    activating = StepResult("n3", StepAction.START, StepState.FAILED, "k3s.service is activating")
    outcome = evaluate_recovery(
        make_result(NoActionNeeded("well"), HEALTHY), MonitoringResult(9.0, (), servers=(activating,))
    )
    assert outcome.code is ExitCode.UNVERIFIED_HOSTS
    assert outcome.verdict == "etcd is recovered, the unit is not active on n3"


def test_progress_lists_failed_hosts_separately() -> None:
    step = etcd_clusters.decide(*NO_QUORUM)[0].stages[0].steps[0]  # type: ignore[union-attr]
    results = (
        StepResult("n1", StepAction.CONTINUE, StepState.DONE, "continued pid 812"),
        StepResult("n2", StepAction.CONTINUE, StepState.UNREACHABLE, "silent: no answer"),
    )
    assert list(render_stage_progress(RecoveryStage("revive", (step,)), results)) == [
        f"{RecoveryLevel.REVIVE}  revive: n1",
        f"{RecoveryLevel.REVIVE}  n2: continue unreachable: silent: no answer",
    ]


class FakeTransport:
    """A fake transport that returns `observations` in order and reports every step as done."""

    def __init__(self, *observations: tuple[MemberFacts, ...]) -> None:
        self.observations, self.actions = list(observations), list[StepAction]()

    def collect_facts(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]:
        assert [host.name for host in hosts] == list(etcd_clusters.HOSTS)
        return self.observations.pop(0) if len(self.observations) > 1 else self.observations[0]

    def create_step_runner(self, cluster: str, local_runner: SshStepRunner) -> StepRunner:
        assert cluster == "prod"
        del local_runner
        return self

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        del remaining_s
        self.actions += [step.action for step in steps]
        return tuple(StepResult(step.host, step.action, StepState.DONE, "") for step in steps)

    def close(self) -> None:
        """Nothing is open."""


def make_request(
    state: Path, transport: FakeTransport, plan_path: Path | None = None
) -> recover_service.RecoveryRequest:
    hosts = tuple(Host(name, ()) for name in etcd_clusters.HOSTS)
    path = None if plan_path is None else str(plan_path)
    return recover_service.RecoveryRequest(hosts, etcd_clusters.OPTIONS, state, 60.0, 0.0, False, transport, path)


def test_plan_file_is_private_and_never_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "plan.json"
    assert (
        recover_service.show_recovery_plan(make_request(tmp_path, FakeTransport(NO_QUORUM), path), True)
        is ExitCode.PASS
    )
    assert path.stat().st_mode & 0o777 == 0o600
    assert json.loads(path.read_text())["rung"] == "R2"
    with pytest.raises(ConfigError, match="File exists"):
        recover_service.show_recovery_plan(make_request(tmp_path, FakeTransport(NO_QUORUM), path), True)


def test_without_a_plan_nothing_is_written(tmp_path: Path) -> None:
    recover_service.show_recovery_plan(make_request(tmp_path, FakeTransport(HEALTHY), tmp_path / "plan.json"), True)
    assert not (tmp_path / "plan.json").exists()


def test_recovery_runs_its_steps_through_the_given_transport(tmp_path: Path) -> None:
    transport = FakeTransport(NO_QUORUM, HEALTHY)
    assert recover_service.run_recovery(make_request(tmp_path, transport), True) is ExitCode.PASS
    assert transport.actions == [StepAction.CONTINUE, StepAction.CONTINUE, *[StepAction.READY] * 3]


def test_replacement_passes_with_a_new_id_and_fails_with_a_missing_voter(tmp_path: Path) -> None:
    """The voter count, the cluster id and the data must be unchanged after a replacement."""
    before = (etcd_clusters.with_certificate("n1"), etcd_clusters.damaged("n2"), etcd_clusters.with_certificate("n3"))
    new = replace(MEMBER_LIST[1], member_id="77")
    rows = (MEMBER_LIST[0], MEMBER_LIST[2], new)
    replaced = etcd_clusters.with_certificate("n2", members=rows, status=(make_status("n2", member_id="77"),))
    after = (
        etcd_clusters.with_certificate("n1", members=rows),
        replaced,
        etcd_clusters.with_certificate("n3", members=rows),
    )
    lost = tuple(replace(member, members=rows[:2]) for member in after)
    for observed, code in ((after, ExitCode.PASS), (lost, ExitCode.FAILED)):
        transport = FakeTransport(before, observed)
        request = replace(
            make_request(tmp_path / code.name, transport),
            options=replace(etcd_clusters.OPTIONS, **etcd_clusters.REPLACE_OPTIONS),
        )
        assert recover_service.run_recovery(request, True) is code
        assert transport.actions[0] is StepAction.SNAPSHOT
        assert [action for action in transport.actions if action is not StepAction.READY][-1] is StepAction.RELEASE


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("--via", "ansible"), "needs an existing inventory"),
        (("--via", "ansible", "--prove"), "Remove --host and --prove"),
        (("--write-plan", "x", "--confirm", "c"), "--confirm applies it"),
        (("--accept", "snapshot"), "Give a reason"),
        (("--accept", "snapshot=old", "--write-plan", "x"), "cannot be used with playbooks"),
    ],
)
def test_conflicting_options_exit_2(state: Path, args: tuple[str, ...], message: str) -> None:
    code, _, stderr = run_recover(state, *args)
    assert code == 2
    assert message in stderr


def test_failed_snapshot_step_reports_its_last_error_line() -> None:
    step = RecoveryStep("", RecoveryLevel.REPLACE, StepAction.SNAPSHOT, ("stressor", "etcd", "snapshot"), "", 60.0)
    outcome = Completed(3, b"", b"RECOVER\nREFUSED: 10 MiB are free\n", 1.0)
    result = evaluate_step(step, outcome)
    assert (result.state, result.detail) == (StepState.FAILED, "exit 3: REFUSED: 10 MiB are free")
    assert evaluate_step(step, replace(outcome, returncode=0)).state is StepState.DONE


@pytest.mark.parametrize("trouble", ["full", pytest.param("hangs", marks=pytest.mark.slow)])
def test_full_or_hung_local_disk_does_not_block_recovery(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], trouble: str
) -> None:
    """A file in place of the directory simulates a full disk, and a FIFO without a reader a hung one."""
    folder = tmp_path / "recover"
    if trouble == "full":
        folder.touch()
    else:
        (folder / "prod").mkdir(parents=True)
        os.mkfifo(folder / "prod" / "lock")
    transport = FakeTransport(NO_QUORUM, HEALTHY)
    assert recover_service.run_recovery(make_request(tmp_path, transport), True) is ExitCode.PASS
    assert transport.actions == [StepAction.CONTINUE, StepAction.CONTINUE, *[StepAction.READY] * 3]
    stderr = capsys.readouterr().err
    assert stderr.count("CANNOT BE RESUMED") == 1
    assert {"full": "Not a directory", "hangs": "the disk does not respond"}[trouble] in stderr


def test_api_servers_are_checked_after_monitoring(tmp_path: Path) -> None:
    healthy = tuple(etcd_clusters.healthy(host, serves_api=True) for host in etcd_clusters.HOSTS)
    transport = FakeTransport(NO_QUORUM, healthy)
    assert recover_service.run_recovery(make_request(tmp_path, transport), True) is ExitCode.PASS
    assert transport.actions == [StepAction.CONTINUE, StepAction.CONTINUE, *[StepAction.READY] * 3]
    (journal,) = (tmp_path / "recover" / "prod").glob("*.jsonl")
    assert '"event.Watched"' in journal.read_text()
