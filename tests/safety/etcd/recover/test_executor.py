"""Plan execution on fake hosts: barriers, partial failures and resumption."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, Unreachable, UnreachableReason
from stressor.base.errors import LockHeld
from stressor.base.model.hosts import Host, Route
from stressor.engine.journal.reader import JournalHeader
from stressor.engine.journal.writer import JournalWriter
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ResetFlag
from stressor.safety.etcd.recover.checkpoint import (
    RecoveryCheckpoint,
    RecoveryJournal,
    acquire_recovery_lock,
    load_checkpoint,
    open_recovery_journal,
)
from stressor.safety.etcd.recover.executor import PlanResult, RecoveryExecutor, RecoveryResult
from stressor.safety.etcd.recover.model import (
    SCRIPT_PATH,
    NoActionNeeded,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStep,
    StepAction,
)
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, StepState, load_recovery_script
from tests.support import etcd_clusters
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

EXPECTED = {
    "probe": "flushed",
    "hold": "held",
    "stop": "stopped",
    "end": "ended",
    "end-api": "ended",
    "start": "started",
    "read": "read",
    "release": "released",
    "continue": "continued",
    "defrag": "defragmented",
}
ANCHOR_S = 1_800_000_000.0
Facts = Sequence[MemberFacts]


@dataclass
class FakeCluster:
    """Three fake hosts. The script replies with `replies[host, action]`, or else with success."""

    folder: Path
    replies: dict[tuple[str, str], str | CommandOutcome] = field(default_factory=dict)
    now_s: float = 0.0
    machines: dict[str, FakeHost] = field(default_factory=dict)
    last: Facts = ()
    thorough_flags: list[bool] = field(default_factory=list)

    def __post_init__(self) -> None:
        for name in etcd_clusters.HOSTS:
            commands: Mapping[tuple[str, ...], CommandOutcome | Callable[..., CommandOutcome]] = {
                ("mkdir",): Completed(0, b"", b"", 0.0),
                ("sh", SCRIPT_PATH): lambda argv, _, name=name: self._run_script(name, argv),
            }
            self.machines[name] = FakeHost(Host(name, (Route("10.0.0.1"),)), commands)

    def _run_script(self, host: str, argv: Sequence[str]) -> CommandOutcome:
        verb, ident = argv[2:4]
        word = self.replies.get((host, verb), f"done {EXPECTED[verb]}")
        if not isinstance(word, str):
            return word
        return Completed(0, f"stressor-recover {ident} {verb} {word}\n".encode(), b"", 0.1)

    def connect(self, host: Host, route: int) -> Remote:
        del route
        return FakeRemote(self.machines[host.name])

    def list_actions(self, host: str) -> list[str]:
        return [argv[2] for argv in self.machines[host].calls if argv[0] == "sh"]

    def create_executor(self, *observations: Facts, number: int = 1, budget_s: float = 600.0) -> RecoveryExecutor:
        """Create an executor that sees `observations` in order. The last one repeats."""
        header = JournalHeader("r1", "prod", "recover", ANCHOR_S, 0.0, "me", "here", (), "", number)
        journal, _ = open_recovery_journal(self.folder, header, lambda: self.now_s)
        remaining = iter((*observations[:-1], *([observations[-1]] * 1000 if observations else ())))
        hosts = [machine.host for machine in self.machines.values()]
        return RecoveryExecutor(
            SshStepRunner(hosts, self.connect, SCRIPT_PATH),
            journal,
            etcd_clusters.OPTIONS,
            lambda thorough: self._observe(next(remaining) if not thorough else None),
            budget_s,
            now_s=lambda: self.now_s,
            unix_s=lambda: ANCHOR_S,
            sleep=self.pause,
        )

    def _observe(self, new: Facts | None) -> Facts:
        """A thorough diagnosis repeats the preceding quick one."""
        self.thorough_flags.append(new is None)
        self.last = self.last if new is None else new
        return self.last

    def pause(self, span_s: float) -> None:
        self.now_s += span_s


@pytest.fixture
def cluster(tmp_path: Path) -> FakeCluster:
    return FakeCluster(tmp_path / "prod")


HEALTHY = [etcd_clusters.healthy(host) for host in etcd_clusters.HOSTS]
NO_QUORUM = [etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3")]


def get_plan(level: RecoveryLevel, facts: Facts = NO_QUORUM) -> RecoveryPlan:
    return next(item for item in etcd_clusters.decide(*facts) if isinstance(item, RecoveryPlan) and item.level is level)


def flush_journal(journal: RecoveryJournal) -> None:
    """Flush the journal, as if the process had been killed."""
    assert journal._writer is not None
    assert journal._writer.close(5.0)


def list_levels(result: RecoveryResult) -> list[RecoveryLevel]:
    return [item.plan.level for item in result.plan_results]


def get_step_states(plan_result: PlanResult) -> set[StepState]:
    return {item.state for item in plan_result.step_results}


def test_levels_escalate_until_the_cluster_is_healthy(cluster: FakeCluster) -> None:
    result = cluster.create_executor(NO_QUORUM, NO_QUORUM, HEALTHY).run()
    assert result.decision == NoActionNeeded("every member is healthy")
    assert list_levels(result) == [RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ALL]
    wanted = ["continue", "probe", "hold", "stop", "end", "end-api", "start", "read", "release"]
    assert cluster.list_actions("n1") == wanted
    assert cluster.list_actions("n3") == ["read"]
    assert cluster.machines["n1"].files[SCRIPT_PATH] == load_recovery_script()


def test_no_level_is_attempted_twice(cluster: FakeCluster) -> None:
    result = cluster.create_executor(NO_QUORUM).run()
    assert isinstance(result.decision, RecoveryRefusal)
    assert list_levels(result) == [RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ALL]
    assert cluster.thorough_flags == [False, False, False, True]


def test_hung_disk_on_one_host_does_not_block_the_others(cluster: FakeCluster) -> None:
    """n2 and n3 form a quorum; n1 has to wait for its storage."""
    cluster.replies["n1", "probe"] = "failed the storage gives no answer for 1 s"
    broken = [etcd_clusters.stopped("n1"), etcd_clusters.down("n2"), etcd_clusters.leaderless("n3")]
    back = [etcd_clusters.stopped("n1"), *HEALTHY[1:]]
    result = cluster.create_executor(broken, broken, broken, back).run()
    plans = [(item.plan.level, item.plan.hosts, item.is_complete) for item in result.plan_results][1:3]
    assert plans == [(RecoveryLevel.RESTART_ALL, ("n1", "n2"), False), (RecoveryLevel.RESTART_ALL, ("n2",), True)]
    assert "start" in cluster.list_actions("n2")
    assert not {"hold", "stop", "end"} & set(cluster.list_actions("n1"))


def test_hung_disk_on_a_required_host_ends_in_a_refusal(cluster: FakeCluster) -> None:
    cluster.replies["n1", "probe"] = "failed the storage gives no answer for 1 s"
    result = cluster.create_executor(
        [etcd_clusters.stopped("n1"), etcd_clusters.unresponsive("n2"), etcd_clusters.leaderless("n3")]
    ).run()
    assert isinstance(result.decision, RecoveryRefusal)
    assert list_levels(result).count(RecoveryLevel.RESTART_ALL) == 1


def test_level_blocked_by_another_recovery_is_retried(cluster: FakeCluster) -> None:
    """Two operators at once: the second recovery waits for the first."""
    machine = cluster.machines["n2"]
    answers = iter(["held by recovery r2, for 90 s more"])

    def hold(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        word = next(answers, "done held")
        return Completed(0, f"stressor-recover {argv[3]} hold {word}\n".encode(), b"", 0.1)

    machine.commands = {**machine.commands, ("sh", SCRIPT_PATH, "hold"): hold}
    result = cluster.create_executor(NO_QUORUM, NO_QUORUM, NO_QUORUM, HEALTHY).run()
    assert list_levels(result) == [RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ALL, RecoveryLevel.RESTART_ALL]
    assert [item.is_complete for item in result.plan_results] == [True, False, True]
    assert cluster.list_actions("n2").count("stop") == 1


def test_cluster_that_recovers_during_the_wait_is_untouched(cluster: FakeCluster) -> None:
    starting = [etcd_clusters.down(host, unit_state="active") for host in etcd_clusters.HOSTS]
    result = cluster.create_executor(starting, starting, HEALTHY).run()
    assert (list_levels(result), cluster.now_s, result.quorum_after_s) == ([], 10.0, 10.0)


@pytest.mark.parametrize("facts", [HEALTHY, NO_QUORUM], ids=["never-lost", "lost-again"])
def test_time_to_quorum_is_given_only_if_it_came_back(cluster, facts):
    assert cluster.create_executor(facts).run().quorum_after_s is None


def test_new_wedge_evidence_ends_the_wait(cluster: FakeCluster) -> None:
    starting = [etcd_clusters.down(host, unit_state="active") for host in etcd_clusters.HOSTS]
    result = cluster.create_executor(starting, NO_QUORUM, NO_QUORUM, HEALTHY).run()
    assert list_levels(result) == [RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ALL]
    assert cluster.now_s < 60.0


def test_a_member_that_needs_longer_than_the_quorum_is_waited_for(cluster: FakeCluster) -> None:
    late = [etcd_clusters.unresponsive("n1", uptime_ticks=1000 + 30 * 100), *HEALTHY[1:]]
    result = cluster.create_executor(NO_QUORUM, late, late, HEALTHY).run()
    assert result.decision == NoActionNeeded("every member is healthy")
    assert cluster.now_s == 10.0


def test_all_members_are_restarted_after_the_wait(cluster: FakeCluster) -> None:
    down = [etcd_clusters.down(host, unit_state="active") for host in etcd_clusters.HOSTS]
    result = cluster.create_executor(*[down] * 13, HEALTHY).run()
    assert list_levels(result) == [RecoveryLevel.RESTART_ALL]
    assert cluster.now_s == 60.0


@pytest.mark.parametrize("verb", ["probe", "hold"])
def test_i7_nothing_is_stopped_without_storage_and_a_timer(cluster: FakeCluster, verb: str) -> None:
    cluster.replies["n2", verb] = "failed it does not answer"
    plan_result = cluster.create_executor(NO_QUORUM).execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    assert not plan_result.is_complete
    assert not {"stop", "end", "end-api"} & {*cluster.list_actions("n1"), *cluster.list_actions("n2")}


def test_failed_storage_probe_starts_no_unit(cluster: FakeCluster) -> None:
    """A unit that is down on a hung disk would stall again."""
    cluster.replies["n2", "probe"] = "failed its storage gives no answer"
    down = [etcd_clusters.down(host) for host in etcd_clusters.HOSTS]
    cluster.create_executor(down).execute_plan(get_plan(RecoveryLevel.RESTART_ALL, down))
    assert [cluster.list_actions(host) for host in etcd_clusters.HOSTS] == [["probe"]] * 3


def test_i7_stopped_units_are_started_after_a_failure(cluster: FakeCluster) -> None:
    cluster.replies["n2", "stop"] = "failed the unit is active"
    plan_result = cluster.create_executor(NO_QUORUM).execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    assert not plan_result.is_complete
    assert cluster.list_actions("n1") == ["probe", "hold", "stop", "start", "release"]


@pytest.mark.parametrize(
    ("reply", "state"),
    [
        (Completed(0, b"", b"", 0.0), StepState.UNKNOWN),
        (Completed(0, b"stressor-recover r9 end done ended\n", b"", 0.0), StepState.UNKNOWN),
        ("done something else", StepState.UNKNOWN),
        ("refused pid 812 is another process now", StepState.REFUSED),
        ("held by recovery r2, for 90 s more", StepState.HELD),
        (Unreachable("n1", UnreachableReason.LOST, "gone"), StepState.UNREACHABLE),
    ],
)
def test_i4_step_without_a_valid_confirmation_is_not_done(
    cluster: FakeCluster, reply: str | CommandOutcome, state: StepState
) -> None:
    cluster.replies["n1", "end"] = reply
    plan_result = cluster.create_executor(NO_QUORUM).execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    (step_result,) = (item for item in plan_result.step_results if (item.host, item.action) == ("n1", StepAction.END))
    assert (step_result.state, plan_result.is_complete) == (state, False)
    assert "start" in cluster.list_actions("n1")


def test_exit_0_without_output_gives_unknown(cluster: FakeCluster) -> None:
    for machine in cluster.machines.values():
        machine.fault = FakeFault.LYING
    plan_result = cluster.create_executor(NO_QUORUM).execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    assert get_step_states(plan_result) == {StepState.UNKNOWN}


def test_missing_quorum_times_out_and_releases_the_hosts(cluster: FakeCluster) -> None:
    for host in etcd_clusters.HOSTS:
        cluster.replies[host, "read"] = "failed no answer to a linearizable read"
    plan = get_plan(RecoveryLevel.RESTART_ALL)
    plan_result = cluster.create_executor(NO_QUORUM).execute_plan(plan)
    assert not plan_result.is_complete
    assert 135.0 <= cluster.now_s < 140.0
    assert cluster.list_actions("n1")[-1] == "release"


def test_only_restart_stages_run_after_the_budget_expires(cluster: FakeCluster) -> None:
    executor = cluster.create_executor(NO_QUORUM, budget_s=50.0)
    stop = Completed(0, b"stressor-recover r1 stop done stopped\n", b"", 0.1)

    def slowly(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        cluster.now_s = 60.0
        return stop

    commands = {**cluster.machines["n1"].commands, ("sh", SCRIPT_PATH, "stop"): slowly}
    cluster.machines["n1"].commands = commands
    executor.execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    assert cluster.list_actions("n1") == ["probe", "hold", "stop", "start", "release"]


def test_resumed_plan_skips_completed_steps(cluster: FakeCluster) -> None:
    plan = get_plan(RecoveryLevel.RESTART_ALL)
    first = cluster.create_executor(NO_QUORUM, number=1)

    first.on_stage = lambda stage, _: None if stage.name != "stop the units" else _die()
    with pytest.raises(KeyboardInterrupt):
        first.execute_plan(plan)
    flush_journal(first.journal)  # SIGKILL would leave the same records on disk
    before = cluster.list_actions("n1")
    checkpoint = load_checkpoint(cluster.folder, ANCHOR_S + 30.0)
    assert checkpoint is not None
    assert checkpoint.plan == plan
    assert checkpoint.recovery_id == "r1"
    cluster.create_executor(NO_QUORUM, HEALTHY, number=2).run(checkpoint)
    assert before == ["probe", "hold", "stop"]
    assert cluster.list_actions("n1")[3:] == ["end", "end-api", "start", "read", "release"]


def test_i7_resumed_plan_does_not_break_a_restored_quorum(cluster: FakeCluster) -> None:
    """The process died with the units stopped, a disk recovered, and the command is rerun two minutes later."""
    plan = get_plan(RecoveryLevel.RESTART_ALL)
    done = frozenset((number, host) for number in range(2) for host in ("n1", "n2"))
    result = cluster.create_executor(HEALTHY).run(RecoveryCheckpoint("r1", plan=plan, done=done))
    assert result.decision == NoActionNeeded("every member is healthy")
    assert [cluster.list_actions(host) for host in etcd_clusters.HOSTS] == [["start", "release"]] * 2 + [[]]


def test_i7_resumed_plan_does_not_start_a_member_that_has_got_a_reset_flag(cluster: FakeCluster) -> None:
    plan = get_plan(RecoveryLevel.RESTART_ALL)
    done = frozenset((number, host) for number in range(2) for host in ("n1", "n2"))
    flagged = etcd_clusters.down("n1", reset_flags=(ResetFlag("force-new-cluster", "etcd.yaml"),))
    facts = (flagged, etcd_clusters.down("n2"), etcd_clusters.leaderless("n3"))
    cluster.create_executor(facts).run(RecoveryCheckpoint("r1", plan=plan, done=done))
    assert set(cluster.list_actions("n1")) <= {"read"}
    assert "start" in cluster.list_actions("n2")


def test_step_is_not_retried_after_its_time_limit(cluster: FakeCluster) -> None:
    """The connection breaks late in a stop step. A retry would stop the unit after its timer restarted it."""

    def late(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        cluster.now_s += 140.0
        return Unreachable("n1", UnreachableReason.LOST, "gone")

    machine = cluster.machines["n1"]
    machine.commands = {**machine.commands, ("sh", SCRIPT_PATH, "stop"): late}
    runner = SshStepRunner([machine.host], cluster.connect, SCRIPT_PATH, lambda: cluster.now_s)
    stop = next(s for s in get_plan(RecoveryLevel.RESTART_ALL).steps if s.action is StepAction.STOP)
    (step_result,) = runner.run_steps((stop,), 600.0)
    assert (step_result.state, cluster.list_actions("n1")) == (StepState.UNREACHABLE, ["stop"])


@pytest.mark.parametrize(("verb", "started"), [(StepAction.STOP, True), (StepAction.PROBE, False)])
def test_i7_ctrl_c_leaves_no_unit_stopped(cluster: FakeCluster, verb: StepAction, started: bool) -> None:
    class Interrupted(SshStepRunner):
        def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
            ended = super().run_steps(steps, remaining_s)
            if steps and steps[0].action is verb:
                raise KeyboardInterrupt
            return ended

    executor = cluster.create_executor(NO_QUORUM)
    hosts = [machine.host for machine in cluster.machines.values()]
    executor.step_runner = Interrupted(hosts, cluster.connect, SCRIPT_PATH)
    with pytest.raises(KeyboardInterrupt):
        executor.execute_plan(get_plan(RecoveryLevel.RESTART_ALL))
    assert [cluster.list_actions(host)[-1] == "start" for host in ("n1", "n2")] == [started] * 2


def _die() -> None:
    raise KeyboardInterrupt


def test_checkpoint_drops_its_plan_after_the_timers_fire(cluster: FakeCluster) -> None:
    executor = cluster.create_executor(HEALTHY)
    executor.journal.record_plan_start(get_plan(RecoveryLevel.RESTART_ALL), frozenset(), frozenset())
    flush_journal(executor.journal)
    checkpoint = load_checkpoint(cluster.folder, ANCHOR_S + 100.0)
    assert checkpoint is not None
    assert checkpoint.plan is not None
    assert load_checkpoint(cluster.folder, ANCHOR_S + 200.0) == RecoveryCheckpoint("r1")
    assert load_checkpoint(cluster.folder, ANCHOR_S + 900.0) is None
    assert load_checkpoint(cluster.folder / "nothing", ANCHOR_S) is None


def test_interrupted_plan_is_not_resumed(cluster: FakeCluster) -> None:
    executor = cluster.create_executor(HEALTHY)
    executor.journal.record_plan_start(
        get_plan(RecoveryLevel.RESTART_ALL), frozenset({(RecoveryLevel.WAIT, "")}), frozenset()
    )
    executor.journal.record_interrupt()
    assert load_checkpoint(cluster.folder, ANCHOR_S) == RecoveryCheckpoint("r1", frozenset({(RecoveryLevel.WAIT, "")}))


def test_attempted_levels_survive_two_kills(cluster: FakeCluster) -> None:
    first = cluster.create_executor(NO_QUORUM, number=1)
    first.execute_plan(get_plan(RecoveryLevel.REVIVE))
    flush_journal(first.journal)
    checkpoint = load_checkpoint(cluster.folder, ANCHOR_S)
    assert checkpoint == RecoveryCheckpoint(
        "r1", frozenset({(RecoveryLevel.REVIVE, host) for host in ("n1", "n2", "")})
    )
    second = cluster.create_executor(NO_QUORUM, number=2)
    second.options = replace(second.options, attempted=checkpoint.attempted)
    second.journal.record_plan_start(get_plan(RecoveryLevel.RESTART_ALL), checkpoint.attempted, frozenset({(0, "n1")}))
    flush_journal(second.journal)
    assert load_checkpoint(cluster.folder, ANCHOR_S) == replace(
        checkpoint, plan=get_plan(RecoveryLevel.RESTART_ALL), done=frozenset({(0, "n1")})
    )


def test_finished_recovery_leaves_no_checkpoint(cluster: FakeCluster) -> None:
    executor = cluster.create_executor(HEALTHY)
    executor.run()
    executor.journal.close("healthy")
    assert load_checkpoint(cluster.folder, ANCHOR_S) is None


class HungJournalWriter(JournalWriter):
    """A journal writer whose disk hangs after the journal was opened."""

    def __init__(self) -> None:
        self.waited = 0

    @property
    def failure(self) -> None:
        return None

    def append(self, kind: str, t: float, data: object) -> None:
        """Keep the record in memory."""

    def sync(self, timeout_s: float) -> bool:
        self.waited += 1
        return False


def test_hung_local_disk_is_waited_for_once(cluster: FakeCluster) -> None:
    executor, disk, warnings = cluster.create_executor(NO_QUORUM, NO_QUORUM, HEALTHY), HungJournalWriter(), list[str]()
    executor.journal = RecoveryJournal(disk, lambda: 0.0, warnings.append)
    assert isinstance(executor.run().decision, NoActionNeeded)
    assert (disk.waited, warnings) == (1, ["the disk did not respond within 2 s"])


def test_second_local_recovery_gets_lock_held(cluster: FakeCluster) -> None:
    import os

    held = acquire_recovery_lock(cluster.folder)
    with pytest.raises(LockHeld):
        acquire_recovery_lock(cluster.folder)
    os.close(held)
    os.close(acquire_recovery_lock(cluster.folder))


def test_abort_step_runs_on_the_local_machine(cluster: FakeCluster) -> None:
    options = RecoveryOptions("prod", "r1", abort=("true",))
    executor = cluster.create_executor(NO_QUORUM, HEALTHY)
    executor.options = options
    here = FakeHost(Host("", ()), {("true",): Completed(0, b"", b"", 0.0)})
    cluster.machines[""] = here
    executor.run()
    assert here.calls == [("true", "--output", "json", "--other-hosts-budget", "5")]


def test_i11_stored_start_is_not_resumed_on_a_host_that_was_not_searched(cluster: FakeCluster) -> None:
    plan = get_plan(RecoveryLevel.RESTART_ALL)
    done = frozenset((number, host) for number in range(2) for host in ("n1", "n2"))
    slow = MemberFacts("n1", problem="processes: output incomplete after 10 s", is_scan_missing=True)
    facts = (slow, etcd_clusters.down("n2"), etcd_clusters.leaderless("n3"))
    cluster.create_executor(facts).run(RecoveryCheckpoint("r1", plan=plan, done=done))
    assert "start" not in cluster.list_actions("n1")
