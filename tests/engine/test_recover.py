"""Plan execution on fake hosts: barriers, partial failures and resumption."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.core.ladder import SCRIPT_PATH, Action, NotNeeded, Options, Plan, Refusal, Rung, Step
from stressor.core.member import MemberFacts
from stressor.engine.recover import Climbed, Climber, Performed
from stressor.engine.recover_crew import Crew, StepEnded, StepState, script
from stressor.engine.recover_trail import Left, Trail, hold_alone, left_behind, open_trail
from stressor.errors import LockHeld
from stressor.journal import Header, JournalWriter
from stressor.model import Host, Route
from stressor.remote.base import CommandOutcome, Completed, Remote, Unreachable, UnreachableReason
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from tests.recovery import clusters as c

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
class Cluster:
    """Three fake hosts. The script replies with `replies[host, action]`, or else with success."""

    folder: Path
    words: dict[tuple[str, str], str | CommandOutcome] = field(default_factory=dict)
    now_s: float = 0.0
    machines: dict[str, FakeHost] = field(default_factory=dict)
    last: Facts = ()
    looks: list[bool] = field(default_factory=list)

    def __post_init__(self) -> None:
        for name in c.HOSTS:
            commands: Mapping[tuple[str, ...], CommandOutcome | Callable[..., CommandOutcome]] = {
                ("mkdir",): Completed(0, b"", b"", 0.0),
                ("sh", SCRIPT_PATH): lambda argv, _, name=name: self._said(name, argv),
            }
            self.machines[name] = FakeHost(Host(name, (Route("10.0.0.1"),)), commands)

    def _said(self, host: str, argv: Sequence[str]) -> CommandOutcome:
        verb, ident = argv[2:4]
        word = self.words.get((host, verb), f"done {EXPECTED[verb]}")
        if not isinstance(word, str):
            return word
        return Completed(0, f"stressor-recover {ident} {verb} {word}\n".encode(), b"", 0.1)

    def connect(self, host: Host, route: int) -> Remote:
        del route
        return FakeRemote(self.machines[host.name])

    def did(self, host: str) -> list[str]:
        return [argv[2] for argv in self.machines[host].calls if argv[0] == "sh"]

    def climber(self, *looks: Facts, number: int = 1, budget_s: float = 600.0) -> Climber:
        """Create an executor that sees `observations` in order. The last one repeats."""
        header = Header("r1", "prod", "recover", ANCHOR_S, 0.0, "me", "here", (), "", number)
        trail, _ = open_trail(self.folder, header, lambda: self.now_s)
        seen = iter((*looks[:-1], *([looks[-1]] * 1000 if looks else ())))
        hosts = [machine.host for machine in self.machines.values()]
        return Climber(
            Crew(hosts, self.connect, SCRIPT_PATH),
            trail,
            c.OPTIONS,
            lambda thorough: self._look(next(seen) if not thorough else None),
            budget_s,
            now_s=lambda: self.now_s,
            unix_s=lambda: ANCHOR_S,
            pause=self.pause,
        )

    def _look(self, new: Facts | None) -> Facts:
        """A thorough diagnosis repeats the preceding quick one."""
        self.looks.append(new is None)
        self.last = self.last if new is None else new
        return self.last

    def pause(self, span_s: float) -> None:
        self.now_s += span_s


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path / "prod")


WELL = [c.healthy(host) for host in c.HOSTS]
ILL = [c.stopped("n1"), c.stopped("n2"), c.leaderless("n3")]


def the_plan(rung: Rung, facts: Facts = ILL) -> Plan:
    return next(one for one in c.decided(*facts) if isinstance(one, Plan) and one.rung is rung)


def on_disk(trail: Trail) -> None:
    """Flush the journal, as if the process had been killed."""
    assert trail._writer is not None
    assert trail._writer.close(5.0)


def gone_up(climbed: Climbed) -> list[Rung]:
    return [one.plan.rung for one in climbed.performed]


def states(performed: Performed) -> set[StepState]:
    return {one.state for one in performed.ended}


def test_goes_up_rung_by_rung_until_all_is_well(cluster: Cluster) -> None:
    climbed = cluster.climber(ILL, ILL, WELL).climb()
    assert climbed.decision == NotNeeded("every member is healthy")
    assert gone_up(climbed) == [Rung.REVIVE, Rung.RESTART_ALL]
    wanted = ["continue", "probe", "hold", "stop", "end", "end-api", "start", "read", "release"]
    assert cluster.did("n1") == wanted
    assert cluster.did("n3") == ["read"]
    assert cluster.machines["n1"].files[SCRIPT_PATH] == script()


def test_no_rung_is_gone_twice(cluster: Cluster) -> None:
    climbed = cluster.climber(ILL).climb()
    assert isinstance(climbed.decision, Refusal)
    assert gone_up(climbed) == [Rung.REVIVE, Rung.RESTART_ALL]
    assert cluster.looks == [False, False, False, True]


def test_a_disk_that_hangs_on_one_host_does_not_keep_the_others_down(cluster: Cluster) -> None:
    """n2 and n3 form a quorum; n1 has to wait for its storage."""
    cluster.words["n1", "probe"] = "failed the storage gives no answer for 1 s"
    ill = [c.stopped("n1"), c.down("n2"), c.leaderless("n3")]
    back = [c.stopped("n1"), *WELL[1:]]
    climbed = cluster.climber(ill, ill, ill, back).climb()
    plans = [(one.plan.rung, one.plan.hosts, one.whole) for one in climbed.performed][1:3]
    assert plans == [
        (Rung.RESTART_ALL, ("n1", "n2"), False),
        (Rung.RESTART_ALL, ("n2",), True),
    ]
    assert "start" in cluster.did("n2")
    assert not {"hold", "stop", "end"} & set(cluster.did("n1"))


def test_a_disk_that_hangs_where_it_is_needed_ends_in_a_refusal(cluster: Cluster) -> None:
    cluster.words["n1", "probe"] = "failed the storage gives no answer for 1 s"
    climbed = cluster.climber([c.stopped("n1"), c.silent("n2"), c.leaderless("n3")]).climb()
    assert isinstance(climbed.decision, Refusal)
    assert gone_up(climbed).count(Rung.RESTART_ALL) == 1


def test_a_rung_that_another_recovery_keeps_us_from_is_not_used_up(cluster: Cluster) -> None:
    """Two operators at once: the second recovery waits for the first."""
    machine = cluster.machines["n2"]
    answers = iter(["held by recovery r2, for 90 s more"])

    def hold(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        word = next(answers, "done held")
        return Completed(0, f"stressor-recover {argv[3]} hold {word}\n".encode(), b"", 0.1)

    machine.commands = {**machine.commands, ("sh", SCRIPT_PATH, "hold"): hold}
    climbed = cluster.climber(ILL, ILL, ILL, WELL).climb()
    assert gone_up(climbed) == [Rung.REVIVE, Rung.RESTART_ALL, Rung.RESTART_ALL]
    assert [one.whole for one in climbed.performed] == [True, False, True]
    assert cluster.did("n2").count("stop") == 1


def test_a_member_that_heals_while_one_waits_is_left_alone(cluster: Cluster) -> None:
    starting = [c.down(host, unit_state="active") for host in c.HOSTS]
    climbed = cluster.climber(starting, starting, WELL).climb()
    assert (gone_up(climbed), cluster.now_s) == ([], 10.0)


def test_a_sign_that_shows_while_one_waits_ends_the_wait(cluster: Cluster) -> None:
    starting = [c.down(host, unit_state="active") for host in c.HOSTS]
    climbed = cluster.climber(starting, ILL, ILL, WELL).climb()
    assert gone_up(climbed) == [Rung.REVIVE, Rung.RESTART_ALL]
    assert cluster.now_s < 60.0


def test_a_member_that_needs_longer_than_the_quorum_is_waited_for(cluster: Cluster) -> None:
    late = [c.silent("n1", uptime_ticks=1000 + 30 * 100), *WELL[1:]]
    climbed = cluster.climber(ILL, late, late, WELL).climb()
    assert climbed.decision == NotNeeded("every member is healthy")
    assert cluster.now_s == 10.0


def test_after_the_wait_all_are_started(cluster: Cluster) -> None:
    down = [c.down(host, unit_state="active") for host in c.HOSTS]
    climbed = cluster.climber(*[down] * 13, WELL).climb()
    assert gone_up(climbed) == [Rung.RESTART_ALL]
    assert cluster.now_s == 60.0


@pytest.mark.parametrize("verb", ["probe", "hold"])
def test_i7_nothing_is_stopped_without_storage_and_a_timer(cluster: Cluster, verb: str) -> None:
    cluster.words["n2", verb] = "failed it does not answer"
    performed = cluster.climber(ILL).perform(the_plan(Rung.RESTART_ALL))
    assert not performed.whole
    assert not {"stop", "end", "end-api"} & {*cluster.did("n1"), *cluster.did("n2")}


def test_who_was_only_looked_at_is_not_started(cluster: Cluster) -> None:
    """A unit that is down on a hung disk would stall again."""
    cluster.words["n2", "probe"] = "failed its storage gives no answer"
    down = [c.down(host) for host in c.HOSTS]
    cluster.climber(down).perform(the_plan(Rung.RESTART_ALL, down))
    assert [cluster.did(host) for host in c.HOSTS] == [["probe"]] * 3


def test_i7_what_was_stopped_is_started_whatever_fails(cluster: Cluster) -> None:
    cluster.words["n2", "stop"] = "failed the unit is active"
    performed = cluster.climber(ILL).perform(the_plan(Rung.RESTART_ALL))
    assert not performed.whole
    assert cluster.did("n1") == ["probe", "hold", "stop", "start", "release"]


@pytest.mark.parametrize(
    ("word", "state"),
    [
        (Completed(0, b"", b"", 0.0), StepState.UNKNOWN),
        (Completed(0, b"stressor-recover r9 end done ended\n", b"", 0.0), StepState.UNKNOWN),
        ("done something else", StepState.UNKNOWN),
        ("refused pid 812 is another process now", StepState.REFUSED),
        ("held by recovery r2, for 90 s more", StepState.HELD),
        (Unreachable("n1", UnreachableReason.LOST, "gone"), StepState.UNREACHABLE),
    ],
)
def test_i4_only_the_hosts_own_word_counts(cluster: Cluster, word: str | CommandOutcome, state: StepState) -> None:
    cluster.words["n1", "end"] = word
    performed = cluster.climber(ILL).perform(the_plan(Rung.RESTART_ALL))
    (ended,) = (one for one in performed.ended if (one.host, one.action) == ("n1", Action.END))
    assert (ended.state, performed.whole) == (state, False)
    assert "start" in cluster.did("n1")


def test_a_lying_host_is_no_success(cluster: Cluster) -> None:
    for machine in cluster.machines.values():
        machine.fault = FakeFault.LYING
    performed = cluster.climber(ILL).perform(the_plan(Rung.RESTART_ALL))
    assert states(performed) == {StepState.UNKNOWN}


def test_a_quorum_that_does_not_come_back_is_waited_for_and_told(cluster: Cluster) -> None:
    for host in c.HOSTS:
        cluster.words[host, "read"] = "failed no answer to a linearizable read"
    plan = the_plan(Rung.RESTART_ALL)
    performed = cluster.climber(ILL).perform(plan)
    assert not performed.whole
    assert 135.0 <= cluster.now_s < 140.0
    assert cluster.did("n1")[-1] == "release"


def test_time_is_up_for_everything_but_for_what_brings_units_back(cluster: Cluster) -> None:
    climber = cluster.climber(ILL, budget_s=50.0)
    stop = Completed(0, b"stressor-recover r1 stop done stopped\n", b"", 0.1)

    def slowly(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        cluster.now_s = 60.0
        return stop

    commands = {**cluster.machines["n1"].commands, ("sh", SCRIPT_PATH, "stop"): slowly}
    cluster.machines["n1"].commands = commands
    climber.perform(the_plan(Rung.RESTART_ALL))
    assert cluster.did("n1") == ["probe", "hold", "stop", "start", "release"]


def test_what_a_dead_process_had_done_is_not_done_again(cluster: Cluster) -> None:
    plan = the_plan(Rung.RESTART_ALL)
    first = cluster.climber(ILL, number=1)

    first.tell = lambda stage, _: None if stage.name != "stop the units" else _die()
    with pytest.raises(KeyboardInterrupt):
        first.perform(plan)
    on_disk(first.trail)  # SIGKILL would leave the same records on disk
    before = cluster.did("n1")
    left = left_behind(cluster.folder, ANCHOR_S + 30.0)
    assert left is not None
    assert left.plan == plan
    assert left.recovery == "r1"
    cluster.climber(ILL, WELL, number=2).climb(left)
    assert before == ["probe", "hold", "stop"]
    assert cluster.did("n1")[3:] == ["end", "end-api", "start", "read", "release"]


def test_i7_a_quorum_that_came_back_meanwhile_is_not_taken_away_again(cluster: Cluster) -> None:
    """The process died with the units stopped, a disk recovered, and the command is rerun two minutes later."""
    plan = the_plan(Rung.RESTART_ALL)
    done = frozenset((number, host) for number in range(2) for host in ("n1", "n2"))
    climbed = cluster.climber(WELL).climb(Left("r1", plan=plan, done=done))
    assert climbed.decision == NotNeeded("every member is healthy")
    assert [cluster.did(host) for host in c.HOSTS] == [["start", "release"]] * 2 + [[]]


def test_a_step_whose_time_is_over_is_not_tried_again(cluster: Cluster) -> None:
    """The connection breaks late in a stop step. A retry would stop the unit after its timer restarted it."""

    def late(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        cluster.now_s += 140.0
        return Unreachable("n1", UnreachableReason.LOST, "gone")

    machine = cluster.machines["n1"]
    machine.commands = {**machine.commands, ("sh", SCRIPT_PATH, "stop"): late}
    crew = Crew([machine.host], cluster.connect, SCRIPT_PATH, lambda: cluster.now_s)
    stop = next(s for s in the_plan(Rung.RESTART_ALL).steps if s.action is Action.STOP)
    (ended,) = crew.work((stop,), 600.0)
    assert (ended.state, cluster.did("n1")) == (StepState.UNREACHABLE, ["stop"])


@pytest.mark.parametrize(("verb", "started"), [(Action.STOP, True), (Action.PROBE, False)])
def test_i7_ctrl_c_leaves_no_unit_stopped(cluster: Cluster, verb: Action, started: bool) -> None:
    class Interrupted(Crew):
        def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
            ended = super().work(steps, left_s)
            if steps and steps[0].action is verb:
                raise KeyboardInterrupt
            return ended

    climber = cluster.climber(ILL)
    hosts = [machine.host for machine in cluster.machines.values()]
    climber.crew = Interrupted(hosts, cluster.connect, SCRIPT_PATH)
    with pytest.raises(KeyboardInterrupt):
        climber.perform(the_plan(Rung.RESTART_ALL))
    assert [cluster.did(host)[-1] == "start" for host in ("n1", "n2")] == [started] * 2


def _die() -> None:
    raise KeyboardInterrupt


def test_after_the_timers_have_fired_only_new_facts_count(cluster: Cluster) -> None:
    climber = cluster.climber(WELL)
    climber.trail.plan(the_plan(Rung.RESTART_ALL), frozenset(), frozenset())
    on_disk(climber.trail)
    left = left_behind(cluster.folder, ANCHOR_S + 100.0)
    assert left is not None
    assert left.plan is not None
    assert left_behind(cluster.folder, ANCHOR_S + 200.0) == Left("r1")
    assert left_behind(cluster.folder, ANCHOR_S + 900.0) is None
    assert left_behind(cluster.folder / "nothing", ANCHOR_S) is None


def test_an_interrupted_plan_is_not_gone_on_with(cluster: Cluster) -> None:
    climber = cluster.climber(WELL)
    climber.trail.plan(the_plan(Rung.RESTART_ALL), frozenset({(Rung.WAIT, "")}), frozenset())
    climber.trail.interrupted()
    assert left_behind(cluster.folder, ANCHOR_S) == Left("r1", frozenset({(Rung.WAIT, "")}))


def test_what_had_been_tried_survives_two_deaths(cluster: Cluster) -> None:
    first = cluster.climber(ILL, number=1)
    first.perform(the_plan(Rung.REVIVE))
    on_disk(first.trail)
    left = left_behind(cluster.folder, ANCHOR_S)
    assert left == Left("r1", frozenset({(Rung.REVIVE, host) for host in ("n1", "n2", "")}))
    second = cluster.climber(ILL, number=2)
    second.options = replace(second.options, tried=left.tried)
    second.trail.plan(the_plan(Rung.RESTART_ALL), left.tried, frozenset({(0, "n1")}))
    on_disk(second.trail)
    assert left_behind(cluster.folder, ANCHOR_S) == replace(
        left, plan=the_plan(Rung.RESTART_ALL), done=frozenset({(0, "n1")})
    )


def test_a_recovery_that_ended_leaves_nothing(cluster: Cluster) -> None:
    climber = cluster.climber(WELL)
    climber.climb()
    climber.trail.close("healthy")
    assert left_behind(cluster.folder, ANCHOR_S) is None


class Stuck(JournalWriter):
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


def test_a_disk_that_hangs_here_is_waited_for_once(cluster: Cluster) -> None:
    climber, disk, told = cluster.climber(ILL, ILL, WELL), Stuck(), list[str]()
    climber.trail = Trail(disk, lambda: 0.0, told.append)
    assert isinstance(climber.climb().decision, NotNeeded)
    assert (disk.waited, told) == (1, ["the disk did not respond within 2 s"])


def test_one_recovery_of_a_cluster_on_one_machine(cluster: Cluster) -> None:
    import os

    held = hold_alone(cluster.folder)
    with pytest.raises(LockHeld):
        hold_alone(cluster.folder)
    os.close(held)
    os.close(hold_alone(cluster.folder))


def test_load_is_ended_from_here(cluster: Cluster) -> None:
    options = Options("prod", "r1", abort=("true",))
    climber = cluster.climber(ILL, WELL)
    climber.options = options
    here = FakeHost(Host("", ()), {("true",): Completed(0, b"", b"", 0.0)})
    cluster.machines[""] = here
    climber.climb()
    assert here.calls == [("true",)]
