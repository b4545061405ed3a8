"""Loading phase files and saved plans. A saved plan runs only if its inputs are unchanged."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Inventory
from stressor.load.plan.drift import PlannedCluster
from stressor.load.plan.plan_file import PlanFile, read_plan, write_plan
from stressor.load.plan.service import (
    PlanSource,
    enforce_max_duration,
    fetch_cluster_state,
    load_plan_source,
    refuse_cluster_drift,
)
from tests.load.plan.test_cli import DISK, make_inventory_without_bystanders
from tests.support.fake_kube import ApiFault, FakeKube

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA=="
OTHER_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB=="
INVENTORY = make_inventory_without_bystanders().replace(
    "ansible_ssh_private", "stressor_known_hosts: known_hosts\n    ansible_ssh_private"
)


class PlanDirectory:
    """A directory with a phase file, inventory, known_hosts and a plan made from them."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.phases, self.inventory = path / "phases.yaml", path / "inventory.yaml"
        self.known_hosts, self.plan = path / "known_hosts", path / "plan.json"
        self.phases.write_text(DISK)
        self.inventory.write_text(INVENTORY)
        self.known_hosts.write_text(f"192.0.2.1,192.0.2.2 {KEY}\n")

    def load_phase_file(self, options: RunOptions | None = None) -> PlanSource:
        """Load the phase file."""
        options = options or RunOptions()
        flag = options.inventory or str(self.inventory)
        return load_plan_source(self.phases, replace(options, inventory=flag), {})

    def write_plan_file(self, options: RunOptions | None = None, cluster: PlannedCluster | None = None) -> None:
        """Write the plan as `plan --out` does."""
        source = self.load_phase_file(options)
        plan = PlanFile(
            written_unix_s=1.0,
            phasefile=source.phasefile,
            inventory_path=source.inventory_path,
            phases=source.phases,
            max_duration_s=source.max_duration_s,
            inputs=replace(source.inputs, cluster=cluster),
        )
        write_plan(self.plan, plan, force=True)

    def load_saved_plan(self, options: RunOptions | None = None) -> PlanSource:
        """Load the plan file."""
        return load_plan_source(self.plan, options or RunOptions(), {})

    def list_drift(self, options: RunOptions | None = None) -> list[str]:
        """Return the differences listed in the refusal."""
        with pytest.raises(Refused) as refused:
            self.load_saved_plan(options)
        first, *lines, remedy = str(refused.value).splitlines()
        assert first == (f"REFUSED: {self.plan} is out of date: its inputs have changed. Nothing was started.")
        assert remedy.startswith(f"  -> review the changes, then run: stressor plan {self.phases} --")
        assert remedy.endswith(f"--out {self.plan} --force")
        return [line.removeprefix("  ") for line in lines]


@pytest.fixture
def folder(tmp_path: Path) -> PlanDirectory:
    return PlanDirectory(tmp_path)


def edit_file(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new))


def test_unchanged_inputs_give_the_same_plan(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    planned, saved = folder.load_phase_file(), folder.load_saved_plan()
    assert saved.plan == planned.plan
    assert saved.suite == planned.suite
    assert saved.notes == ()
    assert (saved.path, saved.phasefile) == (str(folder.plan), str(folder.phases))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("192.0.2.2}", "192.0.2.3}", "n2 address 192.0.2.2 -> 192.0.2.3"),
        ("cluster: c\n", "cluster: d\n", "inventory cluster c -> d"),
        ("cluster: c\n", "cluster: c\n    disposable: yes\n", "inventory disposable false -> true"),
        ("image:1", "image:2", "inventory load_image image:1 -> image:2"),
        ("https://192.0.2.1:6443", "https://192.0.2.1:7443", "n1 apiserver_url "),
        ("one cluster, own disks", "dunno", "inventory bystanders_none_reason "),
        ("/no/such/key", "/other/key", "n1 key_path /no/such/key -> /other/key"),
    ],
)
def test_a_changed_inventory_is_refused_with_the_difference(
    folder: PlanDirectory, old: str, new: str, expected: str
) -> None:
    folder.write_plan_file()
    edit_file(folder.inventory, old, new)
    assert folder.list_drift()[0].startswith(expected)


def test_added_host_is_refused(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    edit_file(
        folder.inventory,
        "        n2: {ansible_host: 192.0.2.2}\n",
        "        n2: {ansible_host: 192.0.2.2}\n        n3: {ansible_host: 192.0.2.3}\n",
    )
    assert folder.list_drift() == ["n3 absent -> present", "known_hosts n3 (none) -> (empty)"]


def test_another_host_key_is_refused(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.known_hosts.write_text(f"192.0.2.1 {KEY}\n192.0.2.2 {OTHER_KEY}\n")
    assert folder.list_drift() == [f"known_hosts n2 {KEY} -> {OTHER_KEY}"]


def test_known_hosts_that_cannot_be_read_are_refused(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.known_hosts.unlink()
    assert folder.list_drift() == [f"known_hosts {n} {KEY} -> (empty)" for n in ("n1", "n2")]


def test_unrelated_known_hosts_lines_are_not_drift(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    edit_file(folder.known_hosts, "192.0.2.1,", f"192.0.2.77 {OTHER_KEY}\n192.0.2.1,")
    assert folder.load_saved_plan().notes == ()


def rewrite_plan(folder: PlanDirectory, **changed: object) -> None:
    plan = read_plan(folder.plan)
    inputs = replace(plan.inputs, **changed)  # type: ignore[arg-type]
    write_plan(folder.plan, replace(plan, inputs=inputs), force=True)


def test_other_default_gates_are_refused(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    first, *others = read_plan(folder.plan).inputs.steps
    gates = (replace(first.gates[0], limit=9.0), *first.gates[1:])
    rewrite_plan(folder, steps=(replace(first, gates=gates), *others))
    assert folder.list_drift() == ["steps 0 gates 0 limit 9 -> 0"]


def test_changed_phase_file_is_noted_and_saved_steps_are_used(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.phases.write_text(DISK.replace("hold: 10s", "hold: 20s", 1))
    saved = folder.load_saved_plan()
    assert saved.notes == (f"{folder.phases} has changed; using the saved steps: phase warm hold_s 10 -> 20",)
    assert [step.hold_s for step in saved.plan.steps] == [10.0, 10.0]


def test_added_comments_produce_no_note(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.phases.write_text(f"# later\n{DISK}")
    assert folder.load_saved_plan().notes == ()


def test_changes_to_unselected_phases_produce_no_note(folder: PlanDirectory) -> None:
    folder.write_plan_file(RunOptions(phases="write"))
    folder.phases.write_text(DISK.replace("hold: 10s", "hold: 20s", 1))
    assert folder.load_saved_plan().notes == ()


def test_phase_file_that_became_invalid_is_noted(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.phases.write_text("suite: [")
    (note,) = folder.load_saved_plan().notes
    assert note.startswith(f"{folder.phases} is no longer valid (")


def test_saved_plan_loads_without_its_phase_file(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.phases.unlink()
    assert folder.load_saved_plan().notes == ()


def test_saved_plan_ignores_the_inventory_variable(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    saved = load_plan_source(folder.plan, RunOptions(), {"STRESSOR_INVENTORY": "/elsewhere.yaml"})
    assert saved.inventory_path == str(folder.inventory)


def test_a_copy_of_the_inventory_may_be_named(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.inventory.rename(folder.path / "copy.yaml")
    with pytest.raises(ConfigError, match="cannot be read"):
        folder.load_saved_plan()
    saved = folder.load_saved_plan(RunOptions(inventory=str(folder.path / "copy.yaml")))
    assert saved.plan == load_plan_source(folder.phases, RunOptions(inventory=str(folder.path / "copy.yaml")), {}).plan


@pytest.mark.parametrize(
    ("options", "option"),
    [
        (RunOptions(image="other"), "--image"),
        (RunOptions(election_timeout_s=5.0), "--election-timeout"),
        (RunOptions(phases="warm"), "--phases"),
    ],
)
def test_options_fixed_by_a_saved_plan_are_rejected(folder: PlanDirectory, options: RunOptions, option: str) -> None:
    folder.write_plan_file()
    with pytest.raises(ConfigError, match=f"{option} cannot be changed in a saved plan"):
        folder.load_saved_plan(options)


def test_options_of_the_plan_are_kept_and_the_remedy_repeats_them(folder: PlanDirectory) -> None:
    options = RunOptions(image="i:9", election_timeout_s=5.0, phases="warm", max_duration="2h")
    folder.write_plan_file(options)
    saved = folder.load_saved_plan()
    assert (saved.plan.image, saved.election_timeout_s) == ("i:9", 5.0)
    assert [step.phase for step in saved.plan.steps] == ["warm"]
    edit_file(folder.inventory, "192.0.2.2}", "192.0.2.3}")
    with pytest.raises(Refused) as refused:
        folder.load_saved_plan()
    command = f"--image i:9 --election-timeout 5 --phases warm --max-duration 7200s --inventory {folder.inventory}"
    assert str(refused.value).endswith(f"{command} --out {folder.plan} --force")


def test_phases_are_chosen_in_the_order_of_the_file(folder: PlanDirectory) -> None:
    selected = folder.load_phase_file(RunOptions(phases="write, warm,write"))
    assert [step.phase for step in selected.plan.steps] == ["warm", "write"]
    (only,) = folder.load_phase_file(RunOptions(phases="write")).plan.steps
    assert (only.index, only.phase) == (0, "write")


def test_unknown_phases_are_all_named_with_a_suggestion(folder: PlanDirectory) -> None:
    with pytest.raises(ConfigError) as error:
        folder.load_phase_file(RunOptions(phases="wram,soak"))
    assert error.value.problems == (
        f"{folder.phases}: --phases: unknown phase `wram` (did you mean `warm`?)",
        f"{folder.phases}: --phases: unknown phase `soak`: choose from warm, write",
    )
    with pytest.raises(ConfigError, match="--phases is empty"):
        folder.load_phase_file(RunOptions(phases=" , "))


def test_complaint_48_plan_over_max_duration_is_refused(folder: PlanDirectory) -> None:
    # 60 s to settle, 5 s of baseline before each of two steps of 60 + 60 s, 5 s of cool-down with the probe's
    # writes before the storage phase, and 30 s for an abort.
    fits = folder.load_phase_file(RunOptions(max_duration="345s"))
    assert fits.plan.deadline_s == 345.0
    enforce_max_duration(fits)
    with pytest.raises(Refused, match=r"345 s after the start.* allows 339 s: 6 s over the limit"):
        enforce_max_duration(folder.load_phase_file(RunOptions(max_duration="339s")))
    with pytest.raises(ConfigError, match="--max-duration: `5` is not a duration"):
        folder.load_phase_file(RunOptions(max_duration="5"))


def test_max_duration_does_not_turn_off_the_probe(folder: PlanDirectory) -> None:
    with pytest.raises(Refused, match="5 s over the limit"):
        enforce_max_duration(folder.load_phase_file(RunOptions(max_duration="340s")))


@pytest.mark.parametrize(("now", "limit_s"), [("5m", 300.0), ("1h", 400.0), (None, 400.0)])
def test_the_lower_of_two_limits_holds(folder: PlanDirectory, now: str | None, limit_s: float) -> None:
    folder.write_plan_file(RunOptions(max_duration="400s"))
    assert folder.load_saved_plan(RunOptions(max_duration=now)).max_duration_s == limit_s


def test_inventory_callback_runs_before_phase_file_is_read(folder: PlanDirectory) -> None:
    folder.phases.write_text("suite: [")
    inventories: list[Inventory] = []
    with pytest.raises(ConfigError):
        load_plan_source(folder.phases, RunOptions(str(folder.inventory)), {}, inventories.append)
    assert [inventory.cluster for inventory in inventories] == ["c"]


def test_damaged_plan_is_not_read_as_a_phase_file(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    folder.plan.write_bytes(folder.plan.read_bytes()[:-200])
    with pytest.raises(ConfigError, match="damaged plan file"):
        folder.load_saved_plan()


def test_json_phase_file_is_not_read_as_a_plan(folder: PlanDirectory) -> None:
    phase = {
        "name": "warm", "kind": "cpu", "placement": {"nodes": ["n1"]}, "hold": "1s",
        "deadline": "60s",
    }  # fmt: skip
    folder.phases.write_text(json.dumps({"suite": "s", "phases": [phase]}))
    assert folder.load_phase_file().planned_cluster is None


def make_cluster() -> FakeKube:
    kube = FakeKube()
    kube.api.add_node("n1", control_plane=True)
    kube.api.add_node("n2")
    return kube


def test_unchanged_cluster_is_accepted(folder: PlanDirectory) -> None:
    kube = make_cluster()
    folder.write_plan_file(cluster=fetch_cluster_state(kube))
    refuse_cluster_drift(folder.load_saved_plan(), kube, 1.0)


def test_changed_cluster_is_refused(folder: PlanDirectory) -> None:
    kube = make_cluster()
    folder.write_plan_file(cluster=fetch_cluster_state(kube))
    kube.api.objects["/api/v1/nodes/n2"]["status"]["nodeInfo"]["kubeletVersion"] = "v1.37.0"
    with pytest.raises(Refused) as refused:
        refuse_cluster_drift(folder.load_saved_plan(), kube, 1.0)
    _, difference, remedy = str(refused.value).splitlines()
    assert difference == "  cluster node n2 kubelet_version v1.36.0 -> v1.37.0"
    assert "--dry-run=server --out" in remedy


def test_i4_unreachable_cluster_is_refused(folder: PlanDirectory) -> None:
    kube = make_cluster()
    folder.write_plan_file(cluster=fetch_cluster_state(kube))
    kube.api.inject_fault(ApiFault("GET", "/", times=9))
    with pytest.raises(Refused, match="the current state cannot be read"):
        refuse_cluster_drift(folder.load_saved_plan(), kube, 1.0)


def test_plan_without_cluster_state_makes_no_api_request(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    kube = make_cluster()
    refuse_cluster_drift(folder.load_saved_plan(), kube, 1.0)
    refuse_cluster_drift(folder.load_phase_file(), kube, 1.0)
    assert kube.api.requests == []
