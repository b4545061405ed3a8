"""Which process is the member: on a host with several etcd clusters, and on k3s."""

import shutil
import subprocess
from dataclasses import replace

import pytest

from stressor.safety.etcd.diagnose.coverage import evaluate_coverage
from stressor.safety.etcd.diagnose.render import get_diagnosis_exit_code
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, MemberState
from stressor.safety.etcd.model.readings import RequestResult, ResetFlag
from stressor.safety.etcd.probes import ansible
from stressor.safety.etcd.probes.discovery import parse_installation
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts
from stressor.safety.etcd.probes.host import parse_process_scan
from stressor.safety.etcd.probes.scripts import build_installation_command, build_scan_command
from tests.support.etcd_clusters import decide, diagnose_facts, healthy

K3S = "/var/lib/rancher/k3s"
K3S_UNIT = ("unit=Id=k3s.service", "unit=LoadState=loaded", "unit=ActiveState=active")
API_FLAGS = ("--etcd-servers=https://127.0.0.1:4001", "--etcd-servers-overrides=/events#https://127.0.0.1:4002")


def make_frame(name, lines):
    return "\n".join(("", f"stressor-facts {name}", *lines, f"end {name}", ""))


def make_process(pid, executable, argv, ports=(), lines=()):
    """Return its lines for process_scan.sh and for cmdlines.sh."""
    kind = "apiserver" if executable.endswith("apiserver") else "etcd"
    scan = [f"{kind}={pid} {executable}", f"stat:{pid}={pid} (x) S{' 1' * 21}", *lines]
    for port in ports:
        scan += [f"tcp=1: 0:{port:X} 0:0 0A 0:0 0:0 0 0 0 7{port} 1", f"owns:{pid}=socket:[7{port}]"]
    return scan, [f"argv:{pid}={word}" for word in argv]


def make_etcd(pid, port, *flags):
    argv = ("etcd", f"--data-dir=/data/{pid}", f"--listen-client-urls=https://0.0.0.0:{port}", *flags)
    return make_process(pid, "/opt/etcd", argv, (port,))


def make_api_server(*flags):
    return make_process(7, "/bin/kube-apiserver", ("kube-apiserver", *flags))


def make_k3s(title, ports=(), lines=(), pid=10):
    return make_process(pid, f"{K3S}/data/1/bin/k3s", (title,), ports, lines)


def make_responses(*processes, installed=(), data_dir=None, member_output=""):
    scan = ["user=root", *(line for lines, _ in processes for line in lines), "looked=yes"]
    cmdlines = [line for _, lines in processes for line in lines]
    output = make_frame("process_scan", scan) + make_frame("cmdlines", cmdlines)
    output += make_frame("installation", (*installed, "asked=yes"))
    return ansible.parse_query_outputs({"look": output, "member": member_output}, data_dir)


def read_member(*processes, host="n1", **options):
    return build_member_facts(host, make_responses(*processes, **options))


def list_pids(member):
    return None if member.processes is None else [process.pid for process in member.processes]


MAIN, EVENTS, API_SERVER = make_etcd(10, 4001), make_etcd(11, 4002), make_api_server(*API_FLAGS)


def test_api_servers_etcd_is_selected_even_if_another_has_the_default_port():
    member = read_member(make_etcd(9, 2379), MAIN, EVENTS, API_SERVER, installed=("env=ETCD_DATA_DIR=/data/9",))
    assert (list_pids(member), member.data_dir, member.other_etcd_ports) == ([10], "/data/10", (2379, 4002))
    assert any("port 2379, 4002" in line for line in evaluate_coverage(diagnose_facts(member), [member]).scope)


@pytest.mark.parametrize(
    ("processes", "installed"),
    [
        ((EVENTS, API_SERVER), ()),
        ((EVENTS,), tuple(f"api-flag={flag}" for flag in API_FLAGS)),
        ((EVENTS, make_api_server(API_FLAGS[0])), ()),
        (
            (
                EVENTS,
                make_api_server(
                    "--etcd-servers=https://a:2379", "--etcd-servers-overrides=/events#https://a:4002;https://b:4002"
                ),
            ),
            (),
        ),
    ],
)
def test_i12_events_etcd_does_not_stand_in_for_the_main_one(processes, installed):
    responses = make_responses(*processes, installed=installed)
    # The inventory's metrics URL is that of the etcd for events.
    answer = RequestResult(True, 0.01)
    diagnosis = diagnose_facts(build_member_facts("n1", replace(responses, health=answer, linearizable=(answer,))))
    assert (diagnosis.cluster, diagnosis.members[0].state) == (ClusterState.NO_QUORUM, MemberState.DOWN)
    assert "port 4002" in diagnosis.members[0].evidence[1]


@pytest.mark.parametrize("url", ["https://127.0.0.1:12379", "https://lb.example:443"])
def test_only_etcd_behind_a_proxy_is_the_member(url):
    proxy = (["tcp=1: 0:305B 0:0 0A 0:0 0:0 0 0 0 99 1"], [])
    assert list_pids(read_member(make_etcd(10, 2379), proxy, make_api_server(f"--etcd-servers={url}"))) == [10]


def test_i12_data_dir_of_the_events_etcd_selects_it_and_the_scope_says_so():
    member = read_member(MAIN, EVENTS, API_SERVER, data_dir="/data/11")
    assert list_pids(member) == [11]
    scope = evaluate_coverage(diagnose_facts(member), [member]).scope
    assert any("API server stores its objects at https://127.0.0.1:4001" in line for line in scope)


def test_reset_flag_counts_only_in_the_members_process():
    flagged = make_etcd(11, 4002, "--force-new-cluster")
    assert read_member(MAIN, flagged, API_SERVER).reset_flags == ()
    expected = (ResetFlag("force-new-cluster", "the running process 11"),)
    assert read_member(MAIN, flagged, data_dir="/data/11").reset_flags == expected


@pytest.mark.parametrize(
    ("member_output", "is_safe"),
    [
        (make_frame("start_config", ["searched=yes"]), True),
        (make_frame("start_config", ["force-new-cluster=/etc/etcd.env", "searched=yes"]), False),
        (make_frame("start_config", ["unread=/etc/etcd.env", "searched=yes"]), False),
        ("stressor-facts start_config\n" + make_frame("curl", []), False),
        ("", False),
        (make_frame("curl", []), False),
    ],
)
def test_i11_restart_is_safe_only_after_a_complete_search(member_output, is_safe):
    assert read_member(MAIN, member_output=member_output).is_restart_safe is is_safe


@pytest.mark.parametrize(
    ("process", "pids"),
    [
        (make_k3s("k3s agent", ports=(2379, 2380)), [10]),
        (make_k3s("k3s agent", lines=["db:10=/srv/k/server/db/etcd/member/snap/db"]), [10]),
        (make_k3s("k3s agent", ports=(2379, 10250)), []),
        (make_k3s("containerd", lines=["lock=1: FLOCK  ADVISORY  WRITE 10 08:04:5001 0 EOF"]), []),
        (make_k3s("k3s server"), [10]),
    ],
)
def test_k3s_is_identified_by_what_it_holds_open(process, pids):
    assert list_pids(read_member(process)) == pids


def test_i11_member_that_answers_without_a_scan_or_a_search_is_not_safe_to_restart():
    assert not build_member_facts("n1", HostResponses(None, health=RequestResult(True, 0.01))).is_restart_safe


@pytest.mark.parametrize("directory", ["etcd", "etcd-tmp"])
def test_open_db_locates_the_configuration_of_k3s(directory):
    scan, cmdlines = make_k3s("k3s agent", lines=[f"db:10=/srv/k/server/db/{directory}/member/snap/db"])
    outputs = {"look": make_frame("process_scan", [*scan, "looked=yes"]) + make_frame("cmdlines", cmdlines)}
    assert "/srv/k/server/db/etcd/config" in ansible.build_query_command(
        ansible.PlaybookQuery.CONFIG, outputs, None, ""
    )


SQLITE_SERVER = make_k3s("k3s agent", lines=["sqlite:10=/srv/k/server/db/state.db"])


@pytest.mark.parametrize(
    ("processes", "installed", "datastore"),
    [
        ((SQLITE_SERVER,), (), "SQLite"),
        ((), (f"there={K3S}/server/db/state.db", f"there={K3S}/server/db/etcd"), "SQLite"),
        ((make_k3s("k3s server"),), ("setting=k3s datastore-endpoint=set",), "an external datastore"),
        ((make_k3s("k3s server", (2379,)),), ("setting=k3s disable-etcd=true",), "the etcd of other servers"),
        ((make_k3s("k3s server"),), ("unix=0: 2 0 00010000 1 01 5 kine.sock",), "a SQL database"),
    ],
)
def test_k3s_without_etcd_is_neither_failed_nor_recovered(processes, installed, datastore):
    member = read_member(*processes, installed=(*installed, *K3S_UNIT))
    diagnosis = diagnose_facts(member)
    assert (member.other_datastore, diagnosis.cluster) == (datastore, ClusterState.NO_ETCD)
    assert get_diagnosis_exit_code(diagnosis) == 6
    assert [decision.code for decision in decide(member)] == ["no-etcd"]


@pytest.mark.parametrize(
    ("processes", "installed", "data_dir"),
    [
        ((), (f"there={K3S}/server/db/etcd/member",), None),
        ((), (), "/srv/k/server/db/etcd"),
        ((make_k3s("k3s server", (2380,), ["sqlite:10=/srv/k/server/db/state.db"]),), (), None),
    ],
)
def test_i11_leftover_sqlite_file_does_not_hide_etcd(processes, installed, data_dir):
    installed = (f"there={K3S}/server/db/state.db", *installed, *K3S_UNIT)
    assert read_member(*processes, installed=installed, data_dir=data_dir).other_datastore is None


def test_voter_that_fell_back_to_sqlite_is_a_fault():
    diagnosis = diagnose_facts(read_member(SQLITE_SERVER), healthy("n2"), healthy("n3"))
    assert [cause.kind for cause in diagnosis.cause_details] == [CauseKind.EMPTY_DATA_DIR]
    assert get_diagnosis_exit_code(diagnosis) == 7


def run_script(argv):
    return subprocess.run(argv, capture_output=True, text=True, timeout=30, check=True).stdout


@pytest.mark.slow
def test_scan_reads_the_databases_that_a_process_has_open(tmp_path):
    program = shutil.copy("/bin/sh", tmp_path / "k3s")
    db, sqlite = tmp_path / "a b/member/snap/db", tmp_path / "server/db/state.db"
    for path in (db, sqlite):
        path.parent.mkdir(parents=True)
        path.touch()
    argv = [program, "-c", 'exec 3<"$1" 4<"$2"; echo ready; read -r line', "agent", db, sqlite]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"ready\n"
        scan = parse_process_scan(run_script(build_scan_command()))
    assert [etcd.open_data_dir for etcd in scan.etcds if etcd.info.pid == process.pid] == [str(tmp_path / "a b")]
    assert scan.has_sqlite_k3s


def test_installation_has_the_api_servers_etcd_flags_and_no_database_password(tmp_path):
    manifest = tmp_path / "kubernetes/manifests/kube-apiserver.manifest"
    config = tmp_path / "rancher/k3s/config.yaml"
    for path in (manifest, config):
        path.parent.mkdir(parents=True)
    manifest.write_text(f"# - --etcd-servers=https://old:1\n- {API_FLAGS[0]}\n- '{API_FLAGS[1]}'\n")
    config.write_text("datastore-endpoint: postgres://k3s:secret@db/k3s\n")
    shell, option, script, *arguments = build_installation_command()
    output = run_script((shell, option, script.replace("/etc/", f"{tmp_path}/"), *arguments))
    installation = parse_installation(output)
    assert installation.api_server_args == API_FLAGS
    assert installation.server_settings == {"k3s datastore-endpoint": "set"}
    assert "secret" not in output


def test_etcd_that_exits_during_the_scan_has_its_installed_flags():
    installed = ("unit-flag=--name=n1", "unit-flag=--data-dir=/data/10", "unit-flag=--cert-file=/etcd.crt")
    exited = read_member(make_process(10, "/opt/etcd", argv=()), installed=installed)
    assert (list_pids(exited), exited.member_name, exited.server_files.cert) == ([10], "n1", "/etcd.crt")
    assert read_member(make_etcd(10, 2379, "--name=running"), installed=installed).member_name == "running"
