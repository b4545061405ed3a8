"""Where a member's data is, and what the probes read of it."""

import subprocess

import pytest

from stressor.safety.etcd.model.facts import MemberData
from stressor.safety.etcd.model.readings import ProcessInfo
from stressor.safety.etcd.probes.api import parse_member_data
from stressor.safety.etcd.probes.discovery import EtcdInstallation, SystemdUnit, parse_installation
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts
from stressor.safety.etcd.probes.host import ProcessScan, ScannedEtcd, parse_data_dir_info
from stressor.safety.etcd.probes.scripts import build_data_dir_command, build_installation_command

K3S = "/var/lib/rancher/k3s/server"
MANIFEST = """spec:
  containers:
  - command:
    - etcd
    - --data-dir=/var/lib/etcd
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: etcd-data
    name: etcd
  volumes:
  - name: etcd-data
    hostPath:
      path: "{}" # edited
"""
ETCD = ScannedEtcd(ProcessInfo(812, "/usr/bin/etcd", 1, argv=("etcd", "--data-dir=/var/lib/etcd")))


def make_scan(*etcds):
    return ProcessScan(None, None, None, (), (), etcds, sees_all=True)


def run_script(argv):
    return subprocess.run(argv, capture_output=True, text=True, timeout=20, check=True).stdout


def read_installation(folder, systemctl_output=""):
    (folder / "systemctl.txt").write_text(systemctl_output)
    shell, flag, script, *arguments = build_installation_command()
    script = script.replace("/etc/kubernetes/manifests", str(folder)).replace("$limit systemctl", "show_units")
    script = f"show_units() {{ cat {folder}/systemctl.txt; }}\n{script}"
    return parse_installation(run_script((shell, flag, script, *arguments)))


@pytest.mark.parametrize(("host_dir", "pod_dir"), [("/var/lib/etcd-new", "/var/lib/etcd"), ("/var/lib/etcd", None)])
def test_data_directory_is_mapped_through_the_volume(tmp_path, host_dir, pod_dir):
    (tmp_path / "etcd.yaml").write_text(MANIFEST.format(host_dir))
    installation = read_installation(tmp_path)
    for inventory_dir in (None, "/var/lib/etcd", host_dir):
        for etcds in ((), (ETCD,)):
            facts = build_member_facts("n1", HostResponses(inventory_dir, make_scan(*etcds), installation=installation))
            assert (facts.data_dir, facts.pod_data_dir, len(facts.processes)) == (host_dir, pod_dir, len(etcds))


def test_environment_file_is_read_where_the_unit_names_it(tmp_path):
    (tmp_path / "a b.env").write_text("ETCD_DATA_DIR=/data/etcd\nETCD_INITIAL_CLUSTER_TOKEN=secret\n")
    output = f"Id=etcd.service\nEnvironmentFiles={tmp_path}/a b.env (ignore_errors=no)\n"
    flags = read_installation(tmp_path, output).flags
    assert (flags.get("data-dir"), flags.get("initial-cluster-token")) == ("/data/etcd", "")


def test_flags_of_a_stopped_unit_are_read_from_its_command(tmp_path):
    argv = "/bin/etcd --name cp-a --client-cert-auth --data-dir=/a b --wal-dir ${WAL} --initial-cluster-token x"
    output = f"Id=etcd.service\nExecStart={{ path=/bin/etcd ; argv[]={argv} ; ignore_errors=no ; pid=0 }}\n"
    flags = read_installation(tmp_path, output).flags
    assert flags.values == {"name": "cp-a", "client-cert-auth": "true", "data-dir": "/a b"}


@pytest.mark.parametrize(
    ("paths", "settings", "data_dir"),
    [
        ({K3S}, {}, f"{K3S}/db/etcd"),
        ({K3S}, {"k3s data-dir": "/data"}, "/data/server/db/etcd"),
        ({K3S, f"{K3S}/db/state.db"}, {}, None),
        ({K3S}, {"k3s disable-etcd": "true"}, None),
        (set(), {}, None),
    ],
)
def test_stopped_k3s_has_a_default_directory_only_with_etcd(paths, settings, data_dir):
    units = {"k3s.service": SystemdUnit("k3s.service", "inactive")}
    installation = EtcdInstallation(existing_paths=frozenset(paths), units=units, server_settings=settings)
    assert build_member_facts("n1", HostResponses(scan=make_scan(), installation=installation)).data_dir == data_dir


@pytest.mark.parametrize(
    ("file", "wal_dir", "has_wal"),
    [
        ("member/wal/0-0.wal", "", True),
        ("member/wal/0.tmp", "", False),
        ("fast/0-0.wal", "", False),
        ("fast/0-0.wal", "fast", True),
        ("member/wal", "", None),
    ],
)
def test_wal_is_searched_in_its_directory_and_an_error_is_unknown(tmp_path, file, wal_dir, has_wal):
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).touch()
    argv = build_data_dir_command(str(tmp_path), "", wal_dir and str(tmp_path / wal_dir))
    assert parse_data_dir_info(run_script(argv)).has_wal is has_wal


@pytest.mark.parametrize(
    ("body", "data"),
    [
        (b'{"header":{"revision":"1"}}', MemberData(revision=0, lacks_namespace=True)),
        (b'{"header":{"revision":"9"},"kvs":[{"value":"e30="}]}', MemberData(revision=9)),
        (b'{"header":{"revision":"9"},"kvs":[7]}', None),
        (b'{"code":7,"message":"etcdserver: permission denied"}', None),
    ],
)
def test_only_a_valid_response_shows_a_missing_namespace(body, data):
    assert parse_member_data(body) == data


@pytest.mark.parametrize(("port", "lacks_namespace"), [(2379, True), (4001, False)])
def test_namespace_is_missed_only_in_the_etcd_of_the_api_server(tmp_path, port, lacks_namespace):
    (tmp_path / "kube-apiserver.yaml").write_text(f"- --etcd-servers=https://127.0.0.1:{port}\n- --etcd-prefix=prod/\n")
    data, installation = MemberData(revision=8, lacks_namespace=True), read_installation(tmp_path)
    responses = HostResponses("/var/lib/etcd", make_scan(ETCD), installation=installation, served_data=data)
    assert responses.identity.api_datastore.prefix == "/prod"
    assert build_member_facts("n1", responses).data.lacks_namespace is lacks_namespace


@pytest.mark.parametrize(("target", "is_missing"), [("/", True), ("unreadable", False)])
def test_db_is_missing_only_if_the_root_of_the_process_can_be_read(tmp_path, target, is_missing):
    (tmp_path / "root").symlink_to(target)
    info = parse_data_dir_info(run_script(build_data_dir_command(f"{tmp_path}/etcd", f"{tmp_path}/root")))
    assert (info is not None and info.has_db is False) is is_missing


def test_wal_in_a_relative_directory_is_unknown(tmp_path):
    assert parse_data_dir_info(run_script(build_data_dir_command(str(tmp_path), "", "wal"))).has_wal is None
