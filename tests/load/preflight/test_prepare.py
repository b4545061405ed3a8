"""`preflight --prepare` does only what is missing. The checks, the drill and the image service are imitated."""

import json
from dataclasses import dataclass, field
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from stressor.access.inventory.loader import open_inventory
from stressor.access.state.lifeline import read_or_create_lifeline
from stressor.base.common.checks import Check
from stressor.base.errors import ExitCode, Refused
from stressor.base.model.outcomes import HostState
from stressor.load.image.model import ImageError
from stressor.load.image.service import list_load_hosts
from stressor.load.preflight import prepare, service
from stressor.load.preflight.cli import preflight
from stressor.safety.cluster.lifeline_update import publish_inventory
from stressor.safety.drill import service as drill_service
from stressor.safety.drill.model import KillMethod, KillResult
from stressor.safety.drill.service import DrillOutcome
from stressor.safety.storage.scratch import ScratchResult
from tests.load.plan.test_overview import INVENTORY

HOSTS = ("cp1", "cp2", "cp3", "w1", "w2")
RUN_PREFLIGHT = service.run_preflight


@dataclass
class FakeCluster:
    undrilled: set = field(default_factory=lambda: set(HOSTS))
    without_image: set = field(default_factory=lambda: set(HOSTS))
    with_scratch: set = field(default_factory=set)
    scratch_problem: str = ""
    findings: tuple = ()
    drill_outcome: DrillOutcome | None = None
    import_error: BaseException | None = None
    stale_reports: int = 0
    """How many checks still miss the image after its import."""
    actions: list = field(default_factory=list)
    check_count: int = 0

    def run_preflight(self, request):
        self.check_count += 1
        is_stale = not self.without_image and self.stale_reports > 0
        self.stale_reports -= is_stale
        loaded = list_load_hosts(request.inventory, request.plan)
        missing = [host for host in loaded if is_stale or host in self.without_image]
        drills = (Check("drill").fail("never", "drill", host, code="drill-missing") for host in sorted(self.undrilled))
        images = (Check("images").fail("absent", "load it", host, code="image-missing") for host in missing)
        yield "", (Check("pin").ok("matches"), *self.findings, *drills, *images)

    def drill_hosts(self, _inventory, hosts, _state_dir, _echo, **_options):
        self.actions.append(("drill", [host.name for host in hosts]))
        if self.drill_outcome is None:
            self.undrilled -= {host.name for host in hosts}
        return self.drill_outcome or DrillOutcome(ExitCode.PASS)

    def list_hosts_missing_image(self, inventory, _image, plan):
        return tuple(host for host in list_load_hosts(inventory, plan) if host in self.without_image)

    def deliver_image(self, _inventory, _image, hosts, **_options):
        self.actions.append(("image", list(hosts)))
        if self.import_error is not None:
            raise self.import_error
        self.without_image -= set(hosts)

    def create_scratch_directories(self, directories, _connect):
        results = []
        for directory in directories:
            location = (directory.host.name, directory.path)
            is_created = location not in self.with_scratch and not self.scratch_problem
            if is_created:
                self.with_scratch.add(location)
            results.append(ScratchResult(directory, is_created, self.scratch_problem))
        return results


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", "inventory.yaml")
    fake = FakeCluster()
    monkeypatch.setattr(service, "run_preflight", fake.run_preflight)
    monkeypatch.setattr(service.DiscoverySession, "refresh", lambda _session, inventory, _state_dir: inventory)
    for name in ("drill_hosts", "list_hosts_missing_image", "deliver_image", "create_scratch_directories"):
        monkeypatch.setattr(prepare, name, getattr(fake, name))
    monkeypatch.setattr(prepare, "IMAGE_REPORT_INTERVAL_S", 0.0)
    return fake


def run_prepare(*args):
    return CliRunner().invoke(preflight, ("--prepare", *args), catch_exceptions=False)


def test_everything_is_prepared_once_for_the_builtin_suites(cluster):
    first = run_prepare()
    assert (first.exit_code, first.stdout.splitlines()[-1]) == (0, "NEXT      stressor run readiness")
    assert [(name, set(hosts)) for name, hosts in cluster.actions] == [("drill", set(HOSTS)), ("image", set(HOSTS))]
    cluster.check_count = 0
    second = run_prepare()
    assert (second.exit_code, len(cluster.actions), cluster.check_count) == (0, 2, 1)
    assert "PREPARE   nothing is missing" in second.stdout


def test_without_a_phase_file_every_worker_of_the_hold_gets_the_image(cluster, tmp_path):
    more = {f"x{number}": f"192.0.2.{number}" for number in range(10, 30)}
    entries = "".join(f"{name}: {{ansible_host: {address}}}, " for name, address in more.items())
    (tmp_path / "inventory.yaml").write_text(INVENTORY.replace("hosts: {w1", f"hosts: {{{entries}w1"))
    cluster.without_image |= set(more)
    assert run_prepare().exit_code == 0
    assert set(cluster.actions[-1][1]) == {*HOSTS, *more}


def test_a_blocker_that_a_run_can_accept_names_the_way_on(cluster):
    cluster.findings = (Check("etcd-room").fail("large", "defragment", code="broken"),)
    assert "`stressor drill` and `stressor image load`" in " ".join(run_prepare().stdout.split())


def test_only_undrilled_hosts_and_the_load_nodes_of_a_phase_file_are_prepared(cluster):
    cluster.undrilled = {"cp2"}
    assert run_prepare("soak").stdout.splitlines()[-1] == "NEXT      stressor run soak"
    assert cluster.actions == [("drill", ["cp2"]), ("image", ["w1", "w2"])]


@pytest.mark.parametrize("check", ["login", "pin", "nodes", "etcd-baseline", "novel"])
def test_i11_nothing_is_done_while_a_failure_makes_it_unsafe(cluster, check):
    cluster.findings = (Check(check).fail("broken", "repair it", code="broken"),)
    result = run_prepare()
    assert (result.exit_code, cluster.actions, cluster.with_scratch) == (3, [], set())
    assert f"must pass first: {check}" in result.stdout


@pytest.mark.parametrize(("is_reachable", "options"), [(False, ()), (True, ("--exclude-node", "w1")), (True, ())])
def test_unused_worker_is_drilled_unless_it_is_unreachable_or_excluded(cluster, monkeypatch, is_reachable, options):
    monkeypatch.setattr(service, "run_preflight", RUN_PREFLIGHT)
    monkeypatch.setattr(service, "_run_checks", cluster.run_preflight)
    cluster.findings = () if is_reachable else (Check("login").fail("silent", "fix it", "w1", code="login-silent"),)
    assert run_prepare("cpu", *options).exit_code == 0
    drilled = [host for host in HOSTS if host != "w1" or (is_reachable and not options)]
    assert cluster.actions[0] == ("drill", drilled)


def test_i11_drill_keeps_the_stored_route_of_a_skipped_worker(cluster, tmp_path, monkeypatch):
    """The real drill stores the routes. Every login works, and the kill tests are left out."""
    monkeypatch.setattr(service, "run_preflight", RUN_PREFLIGHT)
    monkeypatch.setattr(service, "_run_checks", cluster.run_preflight)
    monkeypatch.setattr(prepare, "drill_hosts", drill_service.drill_hosts)
    monkeypatch.setattr(drill_service, "verify_hosts_unlocked", lambda *_: None)
    monkeypatch.setattr(drill_service, "_run_tests", lambda *_args, **_options: ())
    monkeypatch.setattr("stressor.safety.abort.kill.SshKiller.verify_abort_route", lambda _killer, _host: None)
    monkeypatch.setattr("stressor.safety.cluster.identity.fetch_reported_cluster", lambda _inventory: None)
    path = tmp_path / "inventory.yaml"
    publish_inventory(tmp_path, open_inventory(path))
    path.write_text(INVENTORY.replace("192.0.2.4", "192.0.2.14").replace("192.0.2.5", "192.0.2.15"))
    cluster.findings = (Check("boot-id").fail("another machine", "fix it", "w1", code="boot-id-mismatch"),)
    run_prepare("cpu")
    stored = {host.name: host.routes[0].address for host in read_or_create_lifeline(tmp_path, "c").hosts}
    assert (stored["w1"], stored["w2"]) == ("192.0.2.4", "192.0.2.15")


def test_a_failure_that_only_concerns_the_load_does_not_stop_preparation(cluster):
    cluster.findings = (Check("quotas").fail("too small", "raise it", code="quota-exceeded"),)
    result = run_prepare()
    assert (result.exit_code, len(cluster.actions)) == (3, 2)
    # Without --prepare, no suite would be checked against the quota.
    assert result.stdout.endswith("fix the failure above (quotas), then run:\n          stressor preflight --prepare\n")


def test_machine_formats_keep_progress_off_stdout(cluster):
    result = run_prepare("-o", "json")
    assert (json.loads(result.stdout)["verdict"], "PREPARE" in result.stderr) == ("pass", True)
    cluster.undrilled = {"w1"}
    assert ElementTree.fromstring(run_prepare("-o", "junit").stdout).tag == "testsuites"


def test_failed_preparation_is_reported_as_the_root_cause(cluster):
    cluster.undrilled = {"w1"}
    kill = KillResult(
        "w1",
        KillMethod.GUARD,
        state=HostState.SURVIVORS,
        proven=False,
        took_s=None,
        stopped=0,
        detail="the canary survived",
    )
    cluster.drill_outcome = DrillOutcome(ExitCode.UNVERIFIED_HOSTS, (kill,))
    cluster.import_error = ImageError("cp1: the disk is full")
    result = run_prepare()
    assert result.exit_code == 3
    assert [line for line in result.stdout.splitlines() if line.startswith("FAIL") and ": " in line] == [
        "FAIL      images: cp1: the disk is full",
        "FAIL      w1: drill: the guard test failed: the canary survived",
        "FAIL      cluster c is not ready: 2 failures",
    ]
    assert "fix the failures above (images, drill), then run:" in result.stdout


@pytest.mark.parametrize(("stale_reports", "exit_code"), [(3, 0), (1000, 3)])
def test_the_wait_for_the_kubelets_image_list_is_bounded(cluster, stale_reports, exit_code):
    cluster.stale_reports = stale_reports
    assert run_prepare().exit_code == exit_code


def test_an_interrupted_drill_loads_no_image(cluster):
    cluster.drill_outcome = DrillOutcome(ExitCode.TERMINATED)
    assert (run_prepare().exit_code, len(cluster.actions)) == (143, 1)


def test_an_interrupted_import_exits_with_130(cluster):
    cluster.import_error = KeyboardInterrupt()
    assert run_prepare().exit_code == 130


def test_a_protected_cluster_is_refused_before_any_host_is_read(cluster, tmp_path, monkeypatch):
    (tmp_path / "inventory.yaml").write_text(INVENTORY.replace("vars: {", "vars: {protected: true, ", 1))
    monkeypatch.setattr(service.DiscoverySession, "refresh", lambda *_: pytest.fail("a host was read"))
    with pytest.raises(Refused, match="cluster c is protected"):
        run_prepare()
    assert cluster.check_count == 0


def test_without_a_phase_file_every_worker_gets_the_scratch_directory(cluster):
    cluster.undrilled, cluster.without_image = set(), set()
    output = run_prepare().stdout
    assert "PREPARE   created the scratch directory /var/lib/stressor-scratch on w1, w2\n" in output
    assert "nothing is missing" not in output
    assert "scratch" not in run_prepare().stdout


@pytest.mark.parametrize(("suite", "hosts"), [("disk", ["w1"]), ("memory", [])])
def test_a_phase_file_gets_the_scratch_directory_only_where_it_writes(cluster, suite, hosts):
    run_prepare(suite)
    assert [host for host, _ in cluster.with_scratch] == hosts


@pytest.mark.parametrize(("args", "exit_code"), [((), 0), (("disk",), 3)])
def test_a_scratch_directory_that_was_not_created_fails_only_a_plan_that_uses_it(cluster, args, exit_code):
    cluster.scratch_problem = "Read-only file system"
    result = run_prepare(*args)
    assert result.exit_code == exit_code
    assert "PREPARE   did not create the scratch directory" in result.stdout


def test_prepare_cannot_skip_checks(cluster):
    assert (run_prepare("--only", "drill").exit_code, cluster.check_count) == (2, 0)
