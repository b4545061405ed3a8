"""Drafts from sources as operators have them: bastions, vaults, /etc/hosts order, host CAs."""

import sys

import pytest

from stressor.access.playbooks import find_ansible
from stressor.load.init.discovery import InitOptions
from stressor.load.init.service import generate_files
from tests.support.inventories import load_inventory

AUTHORITY = "@cert-authority 192.0.2.* ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA== ca\n"
MASTERS = "masters: {hosts: {cp1: {ansible_host: 192.0.2.11, ansible_user: ops}}}\n"
GATE = "198.51.100.9"


def draft(tmp_path, text, option="from_ansible", name="source.yaml", ask=None):
    """Return the drafted inventory as it is read back, and the notes."""
    source = tmp_path / name
    source.write_text(text)
    options = InitOptions(offline=True, cluster="c", out=tmp_path, **{option: source})
    drafted = generate_files(options, {"HOME": str(tmp_path)}, None, ask)
    (tmp_path / "inventory.yaml").write_text(drafted.inventory)
    return load_inventory(tmp_path / "inventory.yaml"), "\n".join(drafted.notes)


def list_jumps(inventory, host="cp1"):
    return [f"{j.user}@{j.address}:{j.port}" for j in inventory.get_host(host).routes[0].jumps]


def with_arguments(arguments, variable="ansible_ssh_common_args"):
    hosts = f"  hosts: {{gate: {{ansible_host: {GATE}}}}}\n"
    return f"all:\n{hosts}  vars:\n    {variable}: >-\n      {arguments}\n{MASTERS}"


@pytest.mark.parametrize("template", ["all: {hosts: {bastion: %s}}", "bastion: {hosts: {b1: %s}}"])
def test_the_kubespray_bastion_becomes_a_jump_host(tmp_path, template):
    bastion = template % f"{{ansible_host: {GATE}, ansible_user: hop, ansible_port: 2222}}"
    inventory, notes = draft(tmp_path, f"{MASTERS}{bastion}\n")
    assert [host.name for host in inventory.hosts] == ["cp1"]
    assert list_jumps(inventory) == [f"hop@{GATE}:2222"]
    assert "left out" not in notes


@pytest.mark.parametrize(
    ("arguments", "jumps"),
    [
        (f'-o ProxyCommand="ssh -W %h:%p -q hop@{GATE}"', [f"hop@{GATE}:22"]),
        (f"-o 'ProxyCommand /usr/bin/ssh {GATE} -l hop -p2222 -qW [%h]:%p'", [f"hop@{GATE}:2222"]),
        (f'-oproxycommand="ssh %r@{GATE} nc %h %p"', [f"ops@{GATE}:22"]),
        ('-o ProxyCommand="ssh -W %h:%p gate.example.com"', ["ops@gate.example.com:22"]),
        ('-o ProxyCommand="ssh -W %h:%p hop@gate"', [f"hop@{GATE}:22"]),
        ('-o ProxyCommand="ssh -W %h:%p hop@2001:db8::9"', ["hop@2001:db8::9:22"]),
        (f"-o StrictHostKeyChecking=no -J hop@{GATE}:2222", [f"hop@{GATE}:2222"]),
        (f'-o ProxyCommand="ssh -J a@203.0.113.1 -W %h:%p b@{GATE}"', ["a@203.0.113.1:22", f"b@{GATE}:22"]),
    ],
)
def test_ssh_arguments_become_jump_hosts(tmp_path, arguments, jumps):
    assert list_jumps(draft(tmp_path, with_arguments(arguments))[0]) == jumps


def test_the_key_of_a_proxy_command_is_kept_and_ignored_options_are_named(tmp_path):
    arguments = f'-o ProxyCommand="ssh -i keys/hop -o ForwardAgent=yes -W %h:%p {GATE}"'
    inventory, notes = draft(tmp_path, with_arguments(arguments, "ansible_ssh_args"))
    assert inventory.get_host("cp1").routes[0].jumps[0].key_path == str(tmp_path / "keys/hop")
    assert "its options forwardagent" in notes


@pytest.mark.parametrize(
    "text",
    [
        with_arguments(f'-o ProxyCommand="sshpass -p hunter2 ssh -W %h:%p {GATE}"'),
        with_arguments(f'-o ProxyCommand="ssh -W 192.0.2.99:22 {GATE}"'),
        MASTERS + "all: {hosts: {bastion: {ansible_host: gate/1}}}\n",
    ],
)
def test_a_proxy_that_cannot_be_converted_is_reported_with_the_remedy(tmp_path, text):
    inventory, notes = draft(tmp_path, text)
    assert list_jumps(inventory) == []
    assert "the draft connects directly; set stressor_jumps" in notes
    assert "hunter2" not in notes


@pytest.mark.slow
def test_a_bastion_host_in_a_group_of_the_same_name_is_read_through_ansible(tmp_path):
    text = f"[masters]\ncp1 ansible_host=192.0.2.11\n[bastion]\nbastion ansible_host={GATE}\n"
    ask = find_ansible(sys.executable, None).run_program
    inventory, _ = draft(tmp_path, text, name="hosts.ini", ask=ask)
    assert list_jumps(inventory) == [f"root@{GATE}:22"]


@pytest.mark.slow
@pytest.mark.parametrize("password", ["ansible_become_password", "ansible_ssh_pass"])
def test_an_encrypted_password_does_not_keep_a_template_from_being_resolved(tmp_path, password):
    vault = '!vault "$ANSIBLE_VAULT;1.1;AES256\\n3132"'
    host = f'{{ip: 192.0.2.7, ansible_host: "{{{{ ip }}}}", {password}: {vault}}}'
    ask = find_ansible(sys.executable, None).run_program
    inventory, notes = draft(tmp_path, f"masters: {{hosts: {{elm: {host}}}}}\n", ask=ask)
    assert inventory.get_host("elm").routes[0].address == "192.0.2.7"
    assert f"left out: `{password}` of elm" in notes


def test_a_word_after_a_leading_address_is_reported_as_the_user(tmp_path):
    text = "192.0.2.11 cp1 group=control_plane\nw1 192.0.2.21 ops group=workers\n"
    inventory, notes = draft(tmp_path, text, "hosts")
    assert inventory.get_host("192.0.2.11").routes[0].user == "cp1"
    assert "read as the SSH user, not the host name: cp1;" in notes


def list_hosts(inventory):
    return [(host.name, host.routes[0].address, host.routes[0].user, *sorted(host.roles)) for host in inventory.hosts]


@pytest.mark.parametrize(
    "text",
    [
        "192.0.2.11 cp1.example.com cp1 group=control_plane\n192.0.2.21 w1 group=workers # rack 2\n",
        "127.0.0.1 localhost\nfe00::0 ip6-localnet\n192.0.2.11 cp1 group=control_plane\n192.0.2.21 w1 group=workers\n",
        "\x1b[1mNAME STATUS ROLES AGE VERSION INTERNAL-IP\x1b[0m\n"
        "\x1b[37mcp1\x1b[0m Ready control-plane 4d v1.33.2 192.0.2.11\n"
        "\x1b[37mw1\x1b[0m Ready <none> 4d v1.33.2 192.0.2.21\n",
        "NAME STATUS ROLES AGE VERSION INTERNAL-IP EXTERNAL-IP OS-IMAGE\n"
        "cp1 Ready control-plane,etcd,master 4d v1.33.2 192.0.2.11 <none> Debian GNU/Linux 12 (bookworm)\n"
        "w1 Ready,SchedulingDisabled <none> 4d v1.33.2 192.0.2.21 <none> Ubuntu 24.04 LTS\n",
    ],
)
def test_etc_hosts_and_kubectl_output_give_names_addresses_and_groups(tmp_path, text):
    inventory, notes = draft(tmp_path, text, "hosts")
    assert list_hosts(inventory) == [
        ("cp1", "192.0.2.11", "root", "control_plane"),
        ("w1", "192.0.2.21", "root", "worker"),
    ]
    assert "read as " in notes


def test_old_ansible_names_are_imported_under_the_current_ones(tmp_path):
    host = "{ansible_ssh_host: 192.0.2.11, ansible_user: other, ansible_ssh_port: 2201}"
    inventory, notes = draft(tmp_path, f"masters: {{hosts: {{cp1: {host}}}, vars: {{ansible_ssh_user: deploy}}}}\n")
    route = inventory.get_host("cp1").routes[0]
    assert (route.address, route.user, route.port, "left out" in notes) == ("192.0.2.11", "deploy", 2201, False)


def test_a_certificate_authority_is_trusted(tmp_path):
    known_hosts = tmp_path / ".ssh/known_hosts"
    known_hosts.parent.mkdir()
    known_hosts.write_text(AUTHORITY)
    inventory, notes = draft(tmp_path, MASTERS + "workers: {hosts: {198.51.100.1: }}\n")
    assert inventory.get_host("cp1").routes[0].known_hosts_path.endswith("/.ssh/known_hosts")
    assert "no trusted host key for 198.51.100.1:" in notes


@pytest.mark.parametrize("newline", ["\r", "\r\n"])
def test_a_host_list_may_have_any_line_ending(tmp_path, newline):
    text = f"cp1 192.0.2.11 group=control_plane{newline}w1 192.0.2.21 group=workers{newline}"
    assert [host.name for host in draft(tmp_path, text, "hosts")[0].hosts] == ["cp1", "w1"]


def test_the_bastion_does_not_replace_a_proxy_that_cannot_be_converted(tmp_path):
    text = with_arguments('-o ProxyCommand="nc -x 203.0.113.1:1080 %h %p"')
    bastion = f"bastion: {{hosts: {{b1: {{ansible_host: {GATE}}}}}}}\n"
    inventory, notes = draft(tmp_path, text + bastion)
    assert list_jumps(inventory) == []
    assert "the draft connects directly" in notes
