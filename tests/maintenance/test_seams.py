"""A maintenance's interfaces: the shell, kubectl, its journal, Prometheus and the command line."""

import queue
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.cli.night_run import ChildRunResult, supervise_run
from stressor.cli.psi import psi
from stressor.cli.psi_experiment import Witness, code_after, conduct, span_of
from stressor.cli.psi_options import Source
from stressor.core import events as ev
from stressor.core.over_time import Span
from stressor.core.reboots import Boot, Loader
from stressor.engine import psi_stored
from stressor.engine.clock import BootClock
from stressor.engine.maintenance.course import Halted, RealCourse
from stressor.errors import ConfigError, KubeError, Refused
from stressor.journal import JournalWriter, read_journal
from stressor.kube.kubectl import Kubectl
from stressor.model import StopReason
from stressor.probes import boot
from tests.prometheuses import Played, clock, playing
from tests.report.journals import HEADER

HERE = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
NOTHING = 200, b'{"status":"success","data":{"resultType":"vector","result":[]}}'


@contextmanager
def a_course(folder: Path) -> Iterator[RealCourse]:
    now = BootClock.start()
    journal = JournalWriter(folder / "journal.jsonl", HEADER, clock=now.now_s)
    try:
        yield RealCourse(now, queue.SimpleQueue(), journal, print)
    finally:
        journal.close(10.0)


def test_i8_a_step_is_on_disk_before_it_and_a_stop_is_for_good(tmp_path: Path) -> None:
    with a_course(tmp_path) as course:
        course.begin("w1", "reboot")
        assert read_journal(tmp_path / "journal.jsonl").records[-1].data == {"host": "w1", "what": "reboot"}
        course.stops.put(ev.StopRequested(0.0, StopReason.TERMINATED, "SIGTERM"))
        for _ in range(2):
            with pytest.raises(Halted) as halted:
                course.begin("w2", "reboot")
            assert halted.value.exit_code == 143
    assert "w2" not in (tmp_path / "journal.jsonl").read_text()


def test_this_machine_names_its_boot_and_half_an_answer_is_none() -> None:
    said = subprocess.run(boot.argv(), capture_output=True, text=True, check=True).stdout
    found = boot.parse(said)
    assert found is not None
    assert found.boot_id == HERE
    assert {boot.parse(said[:cut]) for cut in range(len(said) - 1)} == {None}
    assert boot.parse(said.replace(HERE, "$(reboot)")) is None


@pytest.mark.parametrize(
    ("read_result", "is_enabled"),
    [
        ("some avg10=0.00 avg60=0.00 avg300=0.00 total=1", True),
        ("cat: x: No such file or directory", False),
        ("cat: x: Operation not supported", False),
        ("cat: x: Permission denied", None),
    ],
)
def test_i4_psi_is_off_only_where_the_kernel_says_so(answer: str, measures: bool | None) -> None:
    files = "".join(f"{name}={answer}\n" for name in ("cpu", "io", "memory"))
    own = f"stressor-facts boot\nboot_id={HERE}\nend boot\n"
    found = boot.parse(f"{own}stressor-facts psi-support\n{files}end psi-support\n")
    assert found is not None
    assert found.psi is measures


@pytest.mark.parametrize(("boot_id", "code"), [(HERE, 9), ("another", 78)], ids=["this", "other"])
def test_a_change_is_for_one_boot_and_fails_with_its_program(boot_id: str, code: int) -> None:
    """Shell functions shadow the programs, so the real ones never run."""
    one, harmless = Boot(boot_id, False), "grubby() { return 9; }\nsystemctl() { return 9; }\n"
    for sh, flag, script, *words in (
        boot.set_argv(one, Loader.GRUBBY, on=True),
        boot.reboot_argv(one),
    ):
        argv = (sh, flag, harmless + script.replace(" reboot", " --version"), *words)
        assert subprocess.run(argv, capture_output=True, check=False).returncode == code


def kubectl(folder: Path, script: str) -> Kubectl:
    (path := folder / "kubectl").write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return Kubectl(str(path), ("/a", "/b"), "prod")


def test_a_drain_names_its_cluster_and_forces_nothing(tmp_path: Path) -> None:
    with pytest.raises(KubeError) as failed:
        kubectl(tmp_path, 'echo "$KUBECONFIG $*" >&2; exit 1').drain("w1", 60.0, lambda: None)
    words = "/a:/b --context=prod drain --ignore-daemonsets --timeout=60s -- w1"
    assert str(failed.value) == f"kubectl drain w1: {words}"


@pytest.mark.slow
def test_a_stop_ends_a_drain(tmp_path: Path) -> None:
    def stop() -> None:
        raise Halted("SIGINT")

    began_s = time.monotonic()
    with pytest.raises(Halted):
        kubectl(tmp_path, "exec sleep 50").drain("w1", 60.0, stop)
    assert time.monotonic() - began_s < 40


def test_a_stop_reaches_a_run_that_no_abort_knows_yet(tmp_path: Path) -> None:
    with a_course(tmp_path) as course:
        assert not course.stopped()
        course.stops.put(ev.StopRequested(0.0, StopReason.ABORTED_ELSEWHERE, "abort"))
        with supervise_run(("/bin/sleep", "50"), {}, course.stopped) as ran:
            assert code_after(ran) == 143


def test_i5_no_exit_code_is_better_than_that_of_the_run() -> None:
    assert [code_after(ChildRunResult(code, "", 0.0)) for code in (3, 98, 99, 137)] == [7, 98, 99, 98]


class Blind(Played):
    """A Prometheus without any series."""

    def answer(self, query: str) -> tuple[int, bytes]:
        return super().answer(query) if query == "time()" else NOTHING


@pytest.mark.slow
def test_nobody_is_rebooted_for_a_baseline_that_prometheus_did_not_see() -> None:
    with playing(Blind()) as played:
        witness = Witness.of(Source(played.url, None, None, None, (), None))
        assert "no series" in witness.lacks()["prometheus_rss_bytes"]
        with pytest.raises(Halted, match="prometheus_rss_bytes: before: no series"):
            conduct(witness, lambda name: Span(name, 1.7e9, 1.7e9 + 7200), pytest.fail)


def test_an_estimate_by_what_a_prometheus_stores() -> None:
    counts = {psi_stored.CGROUPS: (200, clock(1500)), psi_stored.HEAD_SERIES: (200, clock(2e5))}
    with playing(Played(counts)) as played, playing(Blind()) as blind:
        good, bad = (CliRunner().invoke(psi, ["estimate", "--prometheus", one.url]) for one in (played, blind))
    assert "9,000 = 1,500 cgroups" in good.stdout
    assert "200,000 of them explain it" in good.stdout
    assert isinstance(bad.exception, Refused)


@pytest.mark.parametrize("text", ["1700000100/1700000000", "1700000000/9900000000"])
def test_what_is_no_span(text: str) -> None:
    with pytest.raises(ConfigError, match="--before"):
        span_of("before", text)


SITE = """\
all:
  vars: {stressor_cluster: prod}
  children:
    control_plane: {hosts: {c1: {ansible_host: 127.0.0.2}}}
    bystanders: {hosts: {b1: {ansible_host: 127.0.0.3}}}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("enable --for openshift --confirm prod", "can only be printed"),
        ("enable --for grub --confirm prod --dry-run", "cannot be combined"),
        ("enable --for grub --confirm prod --timeout 5", "not a duration"),
        ("enable --for grub --confirm staging", "the cluster is prod"),
        ("disable --for grub --confirm prod --host b1", "--host b1"),
        ("crossover --for grub --confirm prod --host c1", "--host c1"),
    ],
)
def test_mistakes_are_told_before_anybody_is_asked(tmp_path: Path, words: str, why: str) -> None:
    (path := tmp_path / "inventory.yaml").write_text(SITE)
    done = CliRunner().invoke(psi, [*words.split(), "--inventory", str(path)])
    assert done.exit_code != 0
    assert why in f"{done.stderr}{done.exception}"
