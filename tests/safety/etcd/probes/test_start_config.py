"""A flag that resets etcd's membership is found wherever it is configured, by the real script."""

import json
import shutil
import subprocess

import pytest

from stressor.base.common.framing import parse_facts
from stressor.safety.etcd.model.readings import ResetFlag
from stressor.safety.etcd.probes.scripts import build_start_config_command
from stressor.safety.etcd.probes.start_config import StartConfigSearch, parse_start_config

SECRET = "K10secret"
MANIFEST = "etc/kubernetes/manifests/etcd.yaml"
ON = (
    "    - --force-new-cluster\n",
    '    - "--force-new-cluster=true"',
    "command: [etcd, -force-new-cluster, --name=a]",
    "exec etcd --force-new-cluster \\\n --name a",
    '- name: ETCD_FORCE_NEW_CLUSTER\n  value: "true"\n',
    json.dumps({"command": ["etcd", "--force-new-cluster"], "token": SECRET}),
    "- --force-new-cluster=false\r\n- --force-new-cluster=1\r\n",
)
OFF = (
    "    - --force-new-cluster=false\n",
    "    # - --force-new-cluster\n",
    "- --name=a  # not --force-new-cluster",
    "- --force-new-clusters",
    '- name: ETCD_FORCE_NEW_CLUSTER\n  value: "false"\n',
    'ETCD_FORCE_NEW_CLUSTER=""\n',
    ";ETCD_FORCE_NEW_CLUSTER=true\n",
    "force-new-cluster: False\n",
    "cluster-reset-restore-path: /snapshot\n",
)


def search(root, unit, files, *, properties="", shell=("sh",), replacements=()):
    """Run the script below `root`. In `files` and `properties`, ROOT stands for that directory."""
    for name, text in {**files, "properties": properties}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text.replace("ROOT", str(root)))
    (root / "run/systemd/system").mkdir(parents=True)
    _, option, script, *arguments = build_start_config_command(unit)
    for directory in ("/etc/", "/var/", "/run/"):
        script = script.replace(directory, f"{root}{directory}")
    script = f"systemctl() {{ cat {root}/properties; }}\n" + script.replace("$limit systemctl", "systemctl")
    for old, new in replacements:
        assert old in script
        script = script.replace(old, new)
    output = subprocess.run([*shell, option, script, *arguments], capture_output=True, text=True, timeout=30).stdout
    assert SECRET not in output
    return parse_start_config(parse_facts("start_config", output.replace(f"{root}/", "")))


@pytest.mark.parametrize("text", [*ON, *OFF])
def test_flag_counts_only_if_it_is_on(tmp_path, text):
    expected = (ResetFlag("force-new-cluster", MANIFEST),) if text in ON else ()
    assert search(tmp_path, "kubelet.service", {MANIFEST: text}) == StartConfigSearch(expected)


@pytest.mark.parametrize("shell", [("dash",), ("bash",), ("busybox", "ash")])
def test_every_source_of_a_unit_is_searched(tmp_path, shell):
    if shutil.which(shell[0]) is None:
        pytest.skip(f"{shell[0]} is not installed")
    files = {
        "db.service": "[Service]\nExecStart=/bin/etcd --force-new-cluster\n",
        "db.service.d/a.conf": "[Service]\nRestart=always\n",
        "db.service.d/b.conf": 'Environment="ETCD_FORCE_NEW_CLUSTER=true"\n',
        "my env": "ETCD_FORCE_NEW_CLUSTER=true\nETCD_CONFIG_FILE=ROOT/etcd.yml\n",
        "etcd.yml": "force-new-cluster: true\n",
        "start": "#!/bin/sh\nexec etcd --force-new-cluster --config-file ROOT/etcd.json\n",
        "etcd.json": '{"force-new-cluster":true}',
    }
    properties = (
        "ExecStart={ path=ROOT/start ; argv[]=ROOT/start --force-new-cluster ; ignore_errors=no }\n"
        "EnvironmentFiles=ROOT/my env (ignore_errors=no)\nEnvironmentFiles=ROOT/missing (ignore_errors=yes)\n"
        "FragmentPath=ROOT/db.service\nDropInPaths=ROOT/db.service.d/a.conf ROOT/db.service.d/b.conf\n"
    )
    result = search(tmp_path, "db.service", files, properties=properties, shell=shell)
    assert {flag.source for flag in result.reset_flags} == set(files) - {"db.service.d/a.conf"}
    assert result.unread == ()


def test_unit_that_was_not_reloaded_still_has_the_flag(tmp_path):
    result = search(tmp_path, "etcd.service", {}, properties="Environment=A=1 ETCD_FORCE_NEW_CLUSTER=true\n")
    assert result.reset_flags == (ResetFlag("force-new-cluster", "etcd.service"),)


@pytest.mark.parametrize(("distro", "unit"), [("rke2", "rke2-server.service"), ("k3s", "k3s.service")])
def test_rke2_and_k3s_settings_are_searched(tmp_path, distro, unit):
    main, extra = f"etc/rancher/{distro}/config.yaml", f"etc/rancher/{distro}/config.yaml.d/50.yaml"
    files = {
        main: f"token: {SECRET}\netcd-arg:\n  - force-new-cluster=true\n",
        extra: json.dumps({"cluster-reset": True}),
        f"{extra}.bak": "cluster-reset: true",
    }
    expected = (ResetFlag("force-new-cluster", main), ResetFlag("cluster-reset", extra))
    assert search(tmp_path, unit, files).reset_flags == expected


def test_manifest_of_another_etcd_is_not_searched(tmp_path):
    assert search(tmp_path, "etcd.service", {MANIFEST: ON[0]}) == StartConfigSearch()


@pytest.mark.parametrize(
    ("command", "unread"), [("$limit cat", "etcd.env"), ("tr 'A-Z_'", "etcd.env"), ("systemctl show", "db.service")]
)
def test_i11_failed_command_leaves_the_source_unread(tmp_path, command, unread):
    files, properties = {"etcd.env": "ETCD_FORCE_NEW_CLUSTER=true"}, "EnvironmentFiles=ROOT/etcd.env (ignore_errors=no)"
    result = search(tmp_path, "db.service", files, properties=properties, replacements=[(command, "false")])
    assert result == StartConfigSearch(unread=(unread,))


@pytest.mark.parametrize(
    ("command", "script"),
    [
        ("/bin/bash ROOT/start", "exec etcd --force-new-cluster"),
        ("/usr/bin/env A=1 /bin/sh -e ROOT/start", "exec etcd --force-new-cluster"),
        ("/usr/bin/nice -n 5 ROOT/start", "#!/bin/sh\nexec etcd --force-new-cluster"),
    ],
)
def test_script_among_the_arguments_is_searched_but_no_binary_or_log(tmp_path, command, script):
    files = {"start": script, "etcd": "\x7fELF --force-new-cluster ", "log": '{"force-new-cluster":true}'}
    properties = f"ExecStart={{ path={command.split()[0]} ; argv[]={command} sh ROOT/etcd ROOT/log ; pid=0 }}"
    result = search(tmp_path, "db.service", files, properties=properties)
    assert result == StartConfigSearch((ResetFlag("force-new-cluster", "start"),))


def test_environment_file_of_an_old_systemd_is_searched(tmp_path):
    properties = "EnvironmentFile=ROOT/env (ignore_errors=no)"
    result = search(tmp_path, "db.service", {"env": "ETCD_FORCE_NEW_CLUSTER=true"}, properties=properties)
    assert result.reset_flags == (ResetFlag("force-new-cluster", "env"),)


def test_every_etcd_pod_that_the_kubelet_loads_is_searched(tmp_path):
    pod = "- name: etcd\n  command: [etcd, --force-new-cluster]"
    texts = {"etcd.yaml.bak": pod, "old": pod, ".etcd.yaml.swp": pod, "job.yaml": "name: job\nargs: [--cluster-reset]"}
    files = {f"etc/kubernetes/manifests/{name}": text for name, text in texts.items()}
    sources = [flag.source for flag in search(tmp_path, "kubelet.service", files).reset_flags]
    assert sources == [f"{MANIFEST}.bak", "etc/kubernetes/manifests/old"]


def test_i11_without_a_known_unit_those_of_all_distributions_are_searched(tmp_path):
    result = search(tmp_path, None, {MANIFEST: ON[0]}, properties="Environment=ETCD_FORCE_NEW_CLUSTER=true")
    assert {MANIFEST, "etcd.service"} <= {flag.source for flag in result.reset_flags}


SYSTEMCTL_TIMEOUT = [("systemctl show", "sh -c 'exit 137'")]


@pytest.mark.parametrize("shell", [("dash",), ("bash",), ("busybox", "ash")])
def test_unit_is_read_from_its_files_if_systemctl_times_out(tmp_path, shell):
    if shutil.which(shell[0]) is None:
        pytest.skip(f"{shell[0]} is not installed")
    files = {
        "etc/systemd/system/db@.service": "ExecStart=-/bin/sh \\\n  ROOT/start\nEnvironmentFile = -ROOT/%p-%i.*\n",
        "run/systemd/transient/db@a.service.d/1.conf": "Environment=ETCD_FORCE_NEW_CLUSTER=true",
        "start": "exec etcd --force-new-cluster",
        "db-a.env": "ETCD_FORCE_NEW_CLUSTER=true",
    }
    result = search(tmp_path, "db@a.service", files, shell=shell, replacements=SYSTEMCTL_TIMEOUT)
    assert {flag.source for flag in result.reset_flags} == set(files) - {"etc/systemd/system/db@.service"}
    assert (result.unread, result.has_timed_out) == ((), True)


@pytest.mark.parametrize(("unit", "unread"), [("db.service", ("db.service",)), (None, ())])
def test_i11_known_unit_without_a_file_stays_unread_after_a_timeout(tmp_path, unit, unread):
    assert search(tmp_path, unit, {}, replacements=SYSTEMCTL_TIMEOUT) == StartConfigSearch((), unread, True)
