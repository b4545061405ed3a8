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

from stressor.cli import recover_flow as flow
from stressor.cli.recover import new_name
from stressor.cli.recover import recover as command_line
from stressor.cli.recover_ending import as_json, as_text, ending_of, progress
from stressor.cli.recover_flow import Task
from stressor.core.ladder import Action, Decision, NotNeeded, Plan, Refusal, Rung, Stage, Step
from stressor.core.member import Distro, MemberFacts
from stressor.engine.recover import Climbed, Performed
from stressor.engine.recover_crew import Crew, StepEnded, StepState, Workers, judge, script
from stressor.engine.recover_watch import Watched
from stressor.errors import ConfigError, ExitCode
from stressor.model import Host, Route
from stressor.remote.base import Completed
from stressor.report.recovery import WIDTH, command, next_command, text
from tests.cli.child import run
from tests.core.members import LIST, status
from tests.recovery import clusters as c

HEAVY = "kubernetes ansible ansible_runner rich pydantic sqlalchemy jinja2"
ILL = (c.stopped("n1"), c.stopped("n2"), c.leaderless("n3"))
WELL = tuple(c.healthy(host) for host in c.HOSTS)


def recover(state: Path, *words: str) -> tuple[int, str, str]:
    done = run(sys.executable, "-m", "stressor", "recover", *words, state=state)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.slow
def test_a_cluster_that_nobody_reaches_is_refused_with_its_reason(state: Path) -> None:
    code, out, _ = recover(state, "-o", "json")
    said = json.loads(out)
    assert (code, said["exit_code"], said["verdict"]) == (3, 3, "refused, nothing was done")
    refusal = said["decisions"][0]["Refusal"]
    assert refusal["code"] == "majority-unreachable"
    assert "cp1 is unreachable" in refusal["reasons"][0]
    assert said["next_command"]
    assert not (state / "recover").exists()


@pytest.mark.slow
def test_doing_it_is_journaled_and_ends_without_a_deed(state: Path) -> None:
    code, out, _ = recover(state, "--confirm", "c")
    assert code == 3
    assert "VERDICT  refused, nothing was done" in out
    (journal,) = (state / "recover" / "c").glob("*.jsonl")
    assert '"event.RecoveryEnded"' in journal.read_text()


def test_only_the_clusters_own_name_confirms(state: Path) -> None:
    words, env = ["--confirm", "d"], {"STRESSOR_STATE": str(state)}
    ended = CliRunner().invoke(command_line, words, env=env)
    assert isinstance(ended.exception, ConfigError)
    assert str(ended.exception) == "--confirm d does not match the cluster name, c"
    assert not (state / "recover").exists()


def test_the_script_is_there_for_who_works_by_hand() -> None:
    assert CliRunner().invoke(command_line, ["--script"]).stdout == script().decode()


@pytest.mark.slow
@pytest.mark.ci
def test_i6_recover_imports_nothing_heavy(state: Path) -> None:
    code = f"""
import sys
import stressor.main, stressor.cli.recover, stressor.cli.recover_flow, stressor.cli.by_ansible
print(sorted(set(sys.modules) & set({HEAVY!r}.split())))
"""
    assert run(sys.executable, "-c", code, state=state).stdout == "[]\n"


@pytest.mark.parametrize("distro", Distro)
def test_every_plan_fits_a_terminal_and_its_commands_are_whole(distro: Distro) -> None:
    decisions = c.decided(*(c.stopped(host, distro) for host in c.HOSTS), majority_gone=True)
    shown = text(decisions)
    assert max(map(len, shown.splitlines())) <= WIDTH
    for step in (step for one in decisions if isinstance(one, Plan) for step in one.steps):
        assert "\n".join(command(step.argv)) in shown


def test_what_is_to_be_typed_by_hand_is_whole_too() -> None:
    facts = (c.stopped("n1"), c.away("n2"), c.away("n3"))
    lost = frozenset({"n2", "n3"})
    (found,) = c.decided(*facts, without=lost, confirmed_cluster="prod", majority_gone=True)
    assert isinstance(found, Refusal)
    shown = text((found,))
    assert max(map(len, shown.splitlines())) <= WIDTH
    lines = [line for line in shown.replace("\\\n", "").splitlines() if "etcdutl" in line]
    assert [shlex.split(line) for line in lines] == [shlex.split(found.by_hand[-2].command)]
    assert not any("(" in one.command for one in found.by_hand)


def test_a_command_of_many_lines_is_one_for_a_shell() -> None:
    words = ("sh", "/x y/z", "a" * 200, "b'c", "d" * 79)
    lines = command(words)
    assert max(map(len, lines)) <= WIDTH
    assert shlex.split("\n".join(lines).replace("\\\n", "")) == list(words)


def test_the_next_command_has_what_was_typed() -> None:
    options = c.OPTIONS
    plan = c.decided(*ILL)[0]
    assert next_command(plan, options) == "stressor recover --cluster prod --confirm prod"
    away = c.decided(c.stopped("n1"), c.leaderless("n2"), c.away("n3"))[-1]
    assert next_command(away, options) == "stressor recover --cluster prod --without n3"
    again = replace(options, aim=("--host", "10.0.0.1"), cluster="by-hand", yes=True)
    shown = "stressor recover --host 10.0.0.1 --yes --confirm by-hand"
    assert next_command(plan, again) == shown
    proving = replace(options, prove=True)
    assert next_command(plan, proving) == "stressor recover --cluster prod --prove --confirm prod"
    assert next_command(away, proving) == "stressor recover --cluster prod --prove --without n3"
    proof = Refusal((), "stressor diagnose --prove")
    assert next_command(proof, options) == "stressor diagnose --cluster prod --prove"


def test_two_machines_that_begin_in_the_same_second_are_two_recoveries() -> None:
    names = {new_name(1_800_000_000.4, chance) for chance in (b"\0\1\2", b"\0\1\3")}
    assert len(names) == 2
    assert all(re.fullmatch("[a-z0-9-]+", name) for name in names)


def test_clusters_that_were_typed_do_not_go_on_with_each_others_recoveries(tmp_path: Path) -> None:
    def folder(*names: str) -> Path:
        hosts = tuple(Host(name, (Route(name),)) for name in names)
        options = replace(c.OPTIONS, cluster="by-hand", aim=("--host", names[0]))
        return Task(hosts, options, tmp_path, 1.0, 1.0).folder

    assert folder("10.0.0.1", "10.0.0.2") == folder("10.0.0.2", "10.0.0.1")
    assert folder("10.0.0.1", "10.0.0.2") != folder("10.0.0.1", "10.0.0.3")


def climbed(decision: Decision, facts: tuple[MemberFacts, ...], *, did: bool = True, in_time: bool = True) -> Climbed:
    plan = next(one for one in c.decided(*ILL) if isinstance(one, Plan))
    refused = StepEnded("n1", Action.CONTINUE, StepState.REFUSED, "pid 812 is another process now")
    done = (Performed(plan, (refused,), False),) if did else ()
    return Climbed(decision, c.diagnosed(*facts), ILL, facts, done, in_time)


SILENT = StepEnded("n2", Action.READY, StepState.FAILED, "curl: (7) Connection refused")
UNREADY = Watched(300.0, (), servers=(SILENT,))
STUCK = Refusal(("n1: wedged",), "stressor diagnose --prove")


@pytest.mark.parametrize(
    ("ended", "watched", "code"),
    [
        (climbed(NotNeeded("well"), WELL), Watched(300.0, ()), ExitCode.PASS),
        (climbed(NotNeeded("well"), WELL, did=False), None, ExitCode.PASS),
        (climbed(NotNeeded("well"), WELL), Watched(9.0, ("no leader",)), ExitCode.FAILED),
        (climbed(STUCK, WELL), Watched(300.0, ()), ExitCode.UNVERIFIED_HOSTS),
        (climbed(NotNeeded("well"), WELL), Watched(300.0, (), 40.0), ExitCode.UNVERIFIED_HOSTS),
        (climbed(NotNeeded("well"), WELL), UNREADY, ExitCode.UNVERIFIED_HOSTS),
        (climbed(STUCK, tuple(map(c.away, c.HOSTS))), None, ExitCode.UNVERIFIED_HOSTS),
        (climbed(STUCK, ILL), None, ExitCode.FAILED),
        (climbed(STUCK, ILL, did=False), None, ExitCode.REFUSED),
        (climbed(c.decided(*ILL)[0], ILL, in_time=False), None, ExitCode.BUDGET),
    ],
)
def test_one_verdict_for_text_json_and_exit_code(ended: Climbed, watched: Watched | None, code: ExitCode) -> None:
    ending = ending_of(ended, watched)
    document = json.loads(as_json(ended, watched, c.OPTIONS))
    shown = as_text(ended, watched, c.OPTIONS)
    assert ending.code is code
    assert (document["exit_code"], document["verdict"]) == (int(code), ending.verdict)
    assert f"VERDICT  {ending.verdict}\n" in shown
    assert max(map(len, shown.splitlines())) <= WIDTH


def test_an_api_server_that_is_silent_is_named_with_what_to_look_at() -> None:
    ended = climbed(NotNeeded("well"), WELL)
    assert ending_of(ended, UNREADY).verdict == "etcd is recovered, the API server is not ready on n2"
    shown = as_text(ended, UNREADY, c.OPTIONS)
    assert "API server of n2: curl: (7) Connection refused" in shown
    assert shown.endswith("next     on n2: journalctl -n 200 -u kubelet.service\n")


def test_i11_the_verdict_says_when_no_api_server_was_checked() -> None:
    ended = climbed(NotNeeded("well"), WELL)
    ready = Watched(300.0, (), servers=(replace(SILENT, state=StepState.DONE),))
    assert ending_of(ended, ready).verdict == "recovered"
    for unchecked in (Watched(300.0, ()), None):
        assert "none was checked" in ending_of(ended, unchecked).verdict


def test_a_unit_that_is_not_active_is_named_in_the_verdict() -> None:
    activating = StepEnded("n3", Action.START, StepState.FAILED, "k3s.service is activating")
    ending = ending_of(climbed(NotNeeded("well"), WELL), Watched(9.0, (), servers=(activating,)))
    assert ending.code is ExitCode.UNVERIFIED_HOSTS
    assert ending.verdict == "etcd is recovered, the unit is not active on n3"


def test_progress_names_who_did_not_do_it() -> None:
    step = c.decided(*ILL)[0].stages[0].steps[0]  # type: ignore[union-attr]
    ends = (
        StepEnded("n1", Action.CONTINUE, StepState.DONE, "continued pid 812"),
        StepEnded("n2", Action.CONTINUE, StepState.UNREACHABLE, "silent: no answer"),
    )
    assert list(progress(Stage("revive", (step,)), ends)) == [
        f"{Rung.REVIVE}  revive: n1",
        f"{Rung.REVIVE}  n2: continue unreachable: silent: no answer",
    ]


class Hands:
    """A fake transport that returns `observations` in order and reports every step as done."""

    def __init__(self, *looks: tuple[MemberFacts, ...]) -> None:
        self.looks, self.did = list(looks), list[Action]()

    def look(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]:
        assert [host.name for host in hosts] == list(c.HOSTS)
        return self.looks.pop(0) if len(self.looks) > 1 else self.looks[0]

    def crew(self, cluster: str, here: Crew) -> Workers:
        assert cluster == "prod"
        del here
        return self

    def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
        del left_s
        self.did += [step.action for step in steps]
        return tuple(StepEnded(one.host, one.action, StepState.DONE, "") for one in steps)

    def close(self) -> None:
        """Nothing is open."""


def task(state: Path, hands: Hands, plan_path: Path | None = None) -> flow.Task:
    hosts = tuple(Host(name, ()) for name in c.HOSTS)
    path = None if plan_path is None else str(plan_path)
    return flow.Task(hosts, c.OPTIONS, state, 60.0, 0.0, False, hands, path)


def test_a_plan_is_written_for_the_playbook_and_for_nobody_else(tmp_path: Path) -> None:
    path = tmp_path / "plan.json"
    assert flow.show(task(tmp_path, Hands(ILL), path), True) is ExitCode.PASS
    assert path.stat().st_mode & 0o777 == 0o600
    assert json.loads(path.read_text())["rung"] == "R2"
    with pytest.raises(ConfigError, match="File exists"):
        flow.show(task(tmp_path, Hands(ILL), path), True)


def test_without_a_plan_nothing_is_written(tmp_path: Path) -> None:
    flow.show(task(tmp_path, Hands(WELL), tmp_path / "plan.json"), True)
    assert not (tmp_path / "plan.json").exists()


def test_a_recovery_goes_where_it_is_told_to(tmp_path: Path) -> None:
    hands = Hands(ILL, WELL)
    assert flow.run(task(tmp_path, hands), True) is ExitCode.PASS
    assert hands.did == [Action.CONTINUE, Action.CONTINUE, *[Action.READY] * 3]


def test_a_replaced_member_has_another_id_and_a_failed_replacement_is_no_success(
    tmp_path: Path,
) -> None:
    """The voter count, the cluster id and the data must be unchanged after a replacement."""
    before = (c.known("n1"), c.damaged("n2"), c.known("n3"))
    new = replace(LIST[1], member_id="77")
    rows = (LIST[0], LIST[2], new)
    own = c.known("n2", members=rows, status=(status("n2", member_id="77"),))
    after = (c.known("n1", members=rows), own, c.known("n3", members=rows))
    lost = tuple(replace(one, members=rows[:2]) for one in after)
    for seen, code in ((after, ExitCode.PASS), (lost, ExitCode.FAILED)):
        hands = Hands(before, seen)
        asked = replace(task(tmp_path / code.name, hands), options=replace(c.OPTIONS, **c.ASKED))
        assert flow.run(asked, True) is code
        assert hands.did[0] is Action.SNAPSHOT
        assert [action for action in hands.did if action is not Action.READY][-1] is Action.RELEASE


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--via", "ansible"), "needs an existing inventory"),
        (("--via", "ansible", "--prove"), "Remove --host and --prove"),
        (("--write-plan", "x", "--confirm", "c"), "--confirm applies it"),
        (("--accept", "snapshot"), "Give a reason"),
        (("--accept", "snapshot=old", "--write-plan", "x"), "cannot be used with playbooks"),
    ],
)
def test_what_does_not_go_together_is_a_mistake(state: Path, words: tuple[str, ...], said: str) -> None:
    code, _, told = recover(state, *words)
    assert code == 2
    assert said in told


def test_why_there_is_no_snapshot_is_told() -> None:
    step = Step("", Rung.REPLACE, Action.SNAPSHOT, ("stressor", "etcd", "snapshot"), "", 60.0)
    said = Completed(3, b"", b"RECOVER\nREFUSED: 10 MiB are free\n", 1.0)
    ended = judge(step, said)
    assert (ended.state, ended.detail) == (StepState.FAILED, "exit 3: REFUSED: 10 MiB are free")
    assert judge(step, replace(said, returncode=0)).state is StepState.DONE


@pytest.mark.parametrize("trouble", ["full", pytest.param("hangs", marks=pytest.mark.slow)])
def test_a_bad_disk_here_keeps_no_etcd_without_its_quorum(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], trouble: str
) -> None:
    """A file in place of the directory simulates a full disk, and a FIFO without a reader a hung one."""
    folder = tmp_path / "recover"
    if trouble == "full":
        folder.touch()
    else:
        (folder / "prod").mkdir(parents=True)
        os.mkfifo(folder / "prod" / "lock")
    hands = Hands(ILL, WELL)
    assert flow.run(task(tmp_path, hands), True) is ExitCode.PASS
    assert hands.did == [Action.CONTINUE, Action.CONTINUE, *[Action.READY] * 3]
    told = capsys.readouterr().err
    assert told.count("CANNOT BE RESUMED") == 1
    assert {"full": "Not a directory", "hangs": "the disk does not respond"}[trouble] in told


def test_the_api_servers_are_asked_once_the_quorum_has_stayed(tmp_path: Path) -> None:
    well = tuple(c.healthy(host, serves_api=True) for host in c.HOSTS)
    hands = Hands(ILL, well)
    assert flow.run(task(tmp_path, hands), True) is ExitCode.PASS
    assert hands.did == [Action.CONTINUE, Action.CONTINUE, *[Action.READY] * 3]
    (journal,) = (tmp_path / "recover" / "prod").glob("*.jsonl")
    assert '"event.Watched"' in journal.read_text()
