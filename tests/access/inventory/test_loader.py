"""Ansible's output becomes a complete inventory, or an error that names what is missing.

The files in ansible_answers/ were recorded from ansible-core 2.19.14.
The values in site_*.txt were encoded afterwards.
"""

import base64
import json
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from stressor.access.inventory.loader import ANSIBLE_DEADLINE_S, read_inventory
from stressor.access.ssh.command import ProcessResult
from stressor.base.common.installation import format_install_command
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from tests.support.inventories import load_inventory
from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "ansible_answers"
PLAIN = """\
all: {vars: {stressor_cluster: lab}}
control_plane: {hosts: {n1: {ansible_host: 10.0.0.1}}}
"""


@dataclass
class FakeAnsible:
    """Returns recorded results in order, and records its calls."""

    answers: list[ProcessResult]
    calls: list[tuple[str, tuple[str, ...], float]] = field(default_factory=list)

    def run_program(self, program: str, arguments: tuple[str, ...], deadline_s: float) -> ProcessResult:
        self.calls.append((program, arguments, deadline_s))
        return self.answers.pop(0)


def load_recorded(name: str, returncode: int = 0, stderr: bytes = b"") -> ProcessResult:
    return ProcessResult(returncode, (RECORDED / name).read_bytes(), stderr)


def render_success(host, **values):
    encoded = {name: base64.b64encode(json.dumps(value).encode()).decode() for name, value in values.items()}
    return f"{host} | SUCCESS => {json.dumps({'msg': encoded})}"


def make_result(text: str) -> ProcessResult:
    return ProcessResult(0, text.encode(), b"")


def load_with_results(folder: Path, *answers: ProcessResult) -> Inventory:
    path = folder / "site.ini"
    path.write_text("[control_plane]\nn1\n")
    return read_inventory(path, FakeAnsible(list(answers)).run_program, folder)


def collect_errors(folder: Path, *answers: ProcessResult) -> list[str]:
    with pytest.raises(ConfigError) as error:
        load_with_results(folder, *answers)
    return [line.replace(f"{folder}/", "") for line in error.value.problems]


def collect_ansible_requirements(path: Path, working_folder: Path | None = None) -> list[str]:
    with pytest.raises(ConfigError) as error:
        read_inventory(path, None, working_folder or path.parent)
    tail = f": this requires Ansible, which is not installed: {format_install_command('ansible-core')}"
    assert all(line.endswith(tail) for line in error.value.problems), error.value.problems
    return [m.removesuffix(tail).replace(f"{path.parent}/", "") for m in error.value.problems]


def make_control_plane_host(address: str) -> Host:
    roles = frozenset({Role.CONTROL_PLANE})
    return Host(address, (Route(address, 22, "ops"),), roles, etcd_data_dir="/var/lib/etcd")


def make_worker(name: str, route: Route) -> Host:
    return Host(name, (route,), frozenset({Role.WORKER}), become=True, scratch_dir="/scratch")


def test_recorded_listing_gives_the_expected_hosts(tmp_path: Path) -> None:
    inventory = load_with_results(tmp_path, load_recorded("site.json"), load_recorded("site_values.txt"))
    assert inventory.cluster == "site"
    assert inventory.disposable
    assert inventory.kubeconfig_path == str(tmp_path / "admin.conf")
    assert sorted(inventory.hosts, key=lambda host: host.name) == [
        *(make_control_plane_host(f"10.0.0.{n}") for n in (1, 2, 3)),
        Host("far1", (Route("192.0.2.1", 22, "ops"),), frozenset({Role.BYSTANDER}), transport=Transport.OPENSSH),
        make_worker("w1", Route("10.0.1.11", 2222, "ops")),
        make_worker("w2", Route("10.0.1.12", 2223, "ops")),
    ]


def test_ansible_runs_without_a_shell_and_with_a_deadline(tmp_path: Path) -> None:
    path = tmp_path / "site.ini"
    path.write_text("[control_plane]\n")
    ansible = FakeAnsible([load_recorded("site.json"), load_recorded("site_values.txt")])
    read_inventory(path, ansible.run_program, tmp_path)
    first, second = ansible.calls
    assert first == ("ansible-inventory", ("-i", str(path), "--list", "--output", "/dev/stdout"), ANSIBLE_DEADLINE_S)
    program, arguments, deadline_s = second
    assert (program, arguments[:5], deadline_s) == (
        "ansible",
        ("-i", str(path), "all", "-m", "ansible.builtin.debug"),
        ANSIBLE_DEADLINE_S,
    )
    assert "motd" not in arguments[-1]


def test_undecryptable_vault_value_is_reported_by_host_and_variable(tmp_path: Path) -> None:
    errors = collect_errors(
        tmp_path,
        load_recorded("site.json"),
        load_recorded("site_no_vault_values.txt", 2),
        load_recorded("site_no_vault_host.txt", 2),
        load_recorded("site_no_vault_port.txt", 2),
    )
    reason = "Task failed: Attempting to decrypt but no vault secrets found."
    assert errors == [
        f"site.ini: host `w2`: Ansible cannot resolve `ansible_host`: {reason}",
        f"site.ini: host `w2`: Ansible cannot resolve `ansible_port`: {reason}",
    ]


def test_variables_that_fail_together_are_retried_separately(tmp_path: Path) -> None:
    text = """{"_meta": {"hostvars": {"10.0.0.1": {
        "stressor_cluster": "a", "etcd_data_dir": "{{ x }}", "scratch_dir": "{{ y }}"}}},
        "control_plane": {"hosts": ["10.0.0.1"]}}"""
    together = make_result('10.0.0.1 | FAILED! => {"msg": "broken"}')
    etcd = make_result(render_success("10.0.0.1", etcd_data_dir="/etcd"))
    scratch = make_result(render_success("10.0.0.1", scratch_dir="/scratch"))
    expected = "site.ini: host `10.0.0.1`: Ansible cannot resolve `scratch_dir`: broken"
    assert collect_errors(tmp_path, make_result(text), together, etcd, together) == [expected]
    (host,) = load_with_results(tmp_path, make_result(text), together, etcd, scratch).hosts
    assert (host.etcd_data_dir, host.scratch_dir) == ("/etcd", "/scratch")


def test_unresolved_or_missing_value_is_an_error(tmp_path: Path) -> None:
    host = '{"_meta": {"hostvars": {"n1": {"etcd_data_dir": "{{ x }}"}}}, "all": {"hosts": ["n1"]}}'
    expected = "site.ini: host `n1`: Ansible cannot resolve `etcd_data_dir`: "
    for answer, reason in (
        (render_success("n1", etcd_data_dir="{{ y }}"), "a part of it is not defined"),
        ('n1 | SUCCESS => {"msg": {}}', "a part of it is not defined"),
        (render_success("n2", etcd_data_dir="/x"), "no value was returned"),
        ('n1 | SUCCESS => {"msg": {"etcd_data_dir": "Ii9$REDACTED$"}}', "no value was returned"),
        ('n1 | SUCCESS => {"msg": ', "no value was returned"),
        ('n1 | UNREACHABLE! => {"msg": "no route"}', "no route"),
    ):
        assert collect_errors(tmp_path, make_result(host), make_result(answer)) == [expected + reason]


def test_warning_about_skipped_content_is_an_error(tmp_path: Path) -> None:
    stderr = (RECORDED / "skipped_stderr.txt").read_bytes()
    assert collect_errors(tmp_path, load_recorded("skipped.json", stderr=stderr)) == [
        "site.ini: Ansible warns: Found duplicate mapping key 'x'. (Origin: /site/skipped.yaml:3:21)",
        "site.ini: Ansible warns: Skipping unexpected key (host) in group (all), only "
        '"vars", "children" and "hosts" are valid',
        "site.ini: Ansible warns: Skipping 'k' as this is not a valid group definition",
    ]


def test_harmless_warnings_are_ignored(tmp_path: Path) -> None:
    stderr = b"[WARNING]: Found variable using reserved name: environment\n"
    stderr += b"[DEPRECATION WARNING]: old\n"
    inventory = load_with_results(tmp_path, load_recorded("site.json", stderr=stderr), load_recorded("site_values.txt"))
    assert len(inventory.hosts) == 6


def test_failure_timeout_or_unexpected_output_is_an_error(tmp_path: Path) -> None:
    stderr = (RECORDED / "broken_stderr.txt").read_bytes()
    (message,) = collect_errors(tmp_path, ProcessResult(1, b"", stderr))
    assert message.startswith("site.ini: ansible-inventory failed: [WARNING]: Failed to parse inven")
    late = "site.ini: ansible-inventory timed out after 60 s"
    assert collect_errors(tmp_path, ProcessResult(None, b"", b"")) == [late]
    assert collect_errors(tmp_path, ProcessResult(3, b"", b"")) == ["site.ini: ansible-inventory failed: exit code 3"]
    for text in (
        "[]",
        "{}",
        '{"_meta": {"hostvars": []}}',
        '{"_meta": {"hostvars": {}}, "a": {"hosts": {"n": {}}}}',
        '{"_meta": {"hostvars": {"n": 7}}}',
    ):
        (message,) = collect_errors(tmp_path, make_result(text))
        assert "unexpected output from ansible-inventory" in message, text
    (message,) = collect_errors(tmp_path, make_result('{"_meta": '))
    assert message.startswith("site.ini: the output of ansible-inventory is not JSON")


def test_program_that_cannot_start_is_an_error(tmp_path: Path) -> None:
    def fail_to_start(program: str, arguments: tuple[str, ...], deadline_s: float) -> ProcessResult:
        raise FileNotFoundError(2, "No such file or directory", program)

    (tmp_path / "a.ini").write_text("n1\n")
    with pytest.raises(ConfigError, match=r"a\.ini: ansible-inventory cannot be started: No such"):
        read_inventory(tmp_path / "a.ini", fail_to_start, tmp_path)


def test_invalid_values_are_reported_with_their_host(tmp_path: Path) -> None:
    text = """{"_meta": {"hostvars": {
        "n1": {"stressor_cluster": "a", "ansible_host": "n1/example", "ansible_password": "x"},
        "n2": {"stressor_cluster": "b", "ansible_port": 0}}},
        "control_plane": {"hosts": ["n1", "n2"]}}"""
    assert collect_errors(tmp_path, make_result(text)) == [
        "site.ini: `stressor_cluster` applies to the whole cluster: set it in the vars of `all`",
        "site.ini: host `n1`: `ansible_host`: `n1/example` must be an IP address or a host name "
        "(letters, digits, -, _ and .)",
        "site.ini: host `n1`: `ansible_password` passwords are not supported: use an SSH key and "
        "passwordless sudo (`sudo -n`)",
        "site.ini: host `n2`: `ansible_port`: `0` is not a valid port: use 1 to 65535",
        "site.ini: missing `stressor_cluster` in the vars of `all`",
    ]


def test_a_host_that_no_group_names_is_not_lost(tmp_path: Path) -> None:
    text = """{"_meta": {"hostvars": {
        "10.0.0.1": {"stressor_cluster": "a"}, "10.0.0.2": {"stressor_cluster": "a"}}},
        "control_plane": {"hosts": ["10.0.0.1"]}}"""
    assert [host.name for host in load_with_results(tmp_path, make_result(text)).hosts] == ["10.0.0.1", "10.0.0.2"]


def test_the_plain_reader_does_not_take_a_port_for_a_part_of_the_name(tmp_path: Path) -> None:
    path = tmp_path / "inv.yaml"
    path.write_text(PLAIN.replace("n1:", '"n1:2222":'))
    with pytest.raises(ConfigError, match=r"inv\.yaml:2: port in host name `n1:2222` is not supported"):
        load_inventory(path)


def test_plain_yaml_is_read_here_and_keeps_its_lines(tmp_path: Path) -> None:
    path = tmp_path / "inv.yaml"
    path.write_text(PLAIN)
    assert [host.name for host in read_inventory(path, FakeAnsible([]).run_program, tmp_path).hosts] == ["n1"]
    path.write_text(PLAIN.replace("10.0.0.1", "n1/example"))
    with pytest.raises(ConfigError, match=r"inv\.yaml:2: `ansible_host`: `n1/example`"):
        read_inventory(path, FakeAnsible([]).run_program, tmp_path)
    path.write_text("all: [\n")
    with pytest.raises(ConfigError, match=r"inv\.yaml:2: not valid YAML"):
        read_inventory(path, FakeAnsible([]).run_program, tmp_path)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("n1:", '"n[1:3]":', "inv.yaml:2: host range `n[1:3]`"),
        ("n1:", '"n1:2222":', "inv.yaml:2: a port in host name `n1:2222`"),
        ("10.0.0.1", '"{{ ip }}"', "inv.yaml:2: `ansible_host` is a Jinja template"),
        ("10.0.0.1", "!vault x", "inv.yaml:2: `ansible_host` is a vault value"),
        ("lab}", "lab, ansible_group_priority: 2}", "inv.yaml:1: `ansible_group_priority`"),
        ("lab", "&a lab", None),
        ("10.0.0.1", "10.0.0.1, hosts: {'x[1:2]': 1}", None),
        ("10.0.0.1", '10.0.0.1, motd: "{{ x }}"', None),
        ("10.0.0.1", "10.0.0.1, secret: !vault x", None),
    ],
)
def test_without_ansible_the_error_names_what_it_is_needed_for(
    tmp_path: Path, old: str, new: str, expected: str | None
) -> None:
    path = tmp_path / "inv.yaml"
    assert old in PLAIN
    path.write_text(PLAIN.replace(old, new))
    if expected is not None:
        assert collect_ansible_requirements(path) == [expected]
    else:
        assert len(read_inventory(path, None, tmp_path).hosts) == 1


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("hosts", "[a]\nn1\n", ":1: an inventory that is not a YAML mapping"),
        ("hosts", "n1 ansible_host=10.0.0.1\n", ":1: an inventory that is not a YAML mapping"),
        ("a.ini", "n1 x='a: b'\n", ":1: an inventory that is not a YAML mapping"),
        ("a.py", "#!/bin/sh\nall: 1\n", ":1: an inventory script"),
        ("a.yml", "$ANSIBLE_VAULT;1.1;AES256\n31\n", ":1: a file encrypted by ansible-vault"),
        ("a.yml", "plugin: aws_ec2\nregions: [x]\n", ":1: inventory plugin `aws_ec2`"),
        ("a.yml", "all: &x {hosts: {n: }}\nb: *x\n", ":2: alias `*x`"),
    ],
)
def test_other_formats_need_ansible(tmp_path: Path, name: str, text: str, expected: str) -> None:
    path = tmp_path / name
    path.write_text(text)
    assert collect_ansible_requirements(path)[0].removeprefix(str(path)).startswith((expected, name + expected))


def test_a_folder_needs_ansible_and_is_where_relative_paths_start(tmp_path: Path) -> None:
    assert collect_ansible_requirements(tmp_path) == [f"{tmp_path.name}: a folder of inventories"]
    ansible = FakeAnsible([load_recorded("site.json"), load_recorded("site_values.txt")])
    inventory = read_inventory(tmp_path, ansible.run_program, tmp_path)
    assert inventory.kubeconfig_path == str(tmp_path / "admin.conf")


@pytest.mark.parametrize(
    ("file", "text", "expected"),
    [
        ("group_vars/all.yml", "ansible_user: x\n", "variable `ansible_user`"),
        ("group_vars/all/a", "ansible_password: x\n", "variable `ansible_password`"),
        ("host_vars/n1.json", '{"a": 1, "scratch_dir": "/x"}', "variable `scratch_dir`"),
        ("host_vars/n1", "stressor_hots_key: x\n", "variable `stressor_hots_key`"),
        ("host_vars/n1", "<<: {ansible_user: x}\n", "variable `<<`"),
        ("group_vars/all", "$ANSIBLE_VAULT;1.1;AES256\n31\n", "variables encrypted by ansible-"),
        ("group_vars/all", "a: [\n", "variables that are not plain YAML"),
        ("group_vars/all", "- a\n", "variables that are not a mapping"),
        ("group_vars/all", "ntp: 1\n", None),
        ("group_vars/all", "", None),
        ("group_vars/README.md", "# ansible_user: x\n[", None),
        ("group_vars/.hidden.yml", "- a\n", None),
    ],
)
def test_variables_beside_the_inventory_or_where_ansible_runs_need_ansible(
    tmp_path: Path, file: str, text: str, expected: str | None
) -> None:
    beside, elsewhere = tmp_path / "site" / file, tmp_path / "work" / file
    for path in (beside, elsewhere):
        path.parent.mkdir(parents=True)
    inventory = tmp_path / "site" / "inv.yaml"
    inventory.write_text(PLAIN)
    for path in (beside, elsewhere):
        path.write_text(text)
        if expected is None:
            assert len(read_inventory(inventory, None, tmp_path / "work").hosts) == 1
        else:
            (message,) = collect_ansible_requirements(inventory, tmp_path / "work")
            display_path = file if path == beside else str(path)
            assert message.startswith(f"inv.yaml: {expected}")
            assert message.endswith(f" in {display_path}")
            path.unlink()


def test_a_linked_folder_of_variables_needs_ansible(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars" / "all").symlink_to(tmp_path / "real")
    (tmp_path / "inv.yaml").write_text(PLAIN)
    assert collect_ansible_requirements(tmp_path / "inv.yaml") == [
        "inv.yaml: a linked folder of variables, group_vars/all"
    ]


def test_a_path_that_ansible_would_take_for_hosts_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "a,b.ini"
    path.write_text("n1\n")
    with pytest.raises(ConfigError, match="a path with a comma"):
        read_inventory(path, FakeAnsible([]).run_program, tmp_path)


def test_missing_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"none\.yaml:1: cannot be read: No such file"):
        read_inventory(tmp_path / "none.yaml", None, tmp_path)
