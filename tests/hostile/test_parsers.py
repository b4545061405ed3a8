"""With corrupted output from hosts, tools, files or the API, a parser returns or raises a known error.

`STRESSOR_FUZZ_SEEDS=0:5000` runs other or more seeds.
"""

import json
import os
import random
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.access.prometheus import query
from stressor.base.common.framing import parse_facts
from stressor.base.errors import ConfigError, JournalError
from stressor.engine.journal.reader import parse_journal
from stressor.engine.journal.writer import encode_value
from stressor.engine.signals import apiserver_metrics, etcd
from stressor.load.plan.phase_file import load_suite
from stressor.measure.registry import get_workload
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats import json as as_json
from stressor.measure.report.formats import markdown, text
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.live.tui.render import Viewport, render_frame, render_progress_line
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.workloads.base import api_metrics
from stressor.measure.workloads.control_plane import parse as control_plane_parse
from stressor.measure.workloads.network import parse as network_parse
from stressor.safety.etcd.probes import api as probes_api
from stressor.safety.etcd.probes import discovery, flags
from stressor.safety.etcd.probes import host as probes_host
from stressor.safety.kubelet import parse as kubelet_parse
from stressor.safety.storage import parse as storage_parse
from stressor.track.psi import status
from tests.hostile.damage import corrupt_text
from tests.support import journals
from tests.support.inventories import load_inventory
from tests.support.paths import ROOT

SEEDS = range(*map(int, os.environ.get("STRESSOR_FUZZ_SEEDS", "0:60").split(":")))
PROBES, TOOLS = "tests/fixtures", "tests/fixtures"
pytestmark = [pytest.mark.slow, pytest.mark.timeout(60 + len(SEEDS))]


def make_tool_parser(kind: str) -> Callable[[str], object]:
    """The parsed result goes into the journal, which does not accept NaN."""
    return lambda output: encode_value(get_workload(kind).parse_result(output, 0, 2.0, "n1"))


def split_lines(output: str) -> list[bytes]:
    return output.encode().splitlines()


def ignore_value_errors(parser: Callable[[str], object]) -> Callable[[str], None]:
    def parse_or_refuse(output: str) -> None:
        with suppress(ValueError):
            parser(output)

    return parse_or_refuse


def parse_node_config_output(output: str) -> object:
    facts = parse_facts(kubelet_parse.SCRIPT_NAME, output)
    return None if facts is None else kubelet_parse.parse_node_config(facts)


def load_phases(path: Path) -> object:
    return load_suite(path, inventory=None)


PARSERS: Mapping[str, tuple[str, Callable[[str], object]]] = {
    "cpu": (f"{TOOLS}/stress_ng/*.txt", make_tool_parser("cpu")),
    "memory": (f"{TOOLS}/stress_ng/*.txt", make_tool_parser("memory")),
    "soak": (f"{TOOLS}/stress_ng/soak*.txt", make_tool_parser("soak_disk")),
    "fio": (f"{TOOLS}/fio/*.txt", make_tool_parser("disk")),
    "iperf3": (f"{TOOLS}/iperf3/*.txt", make_tool_parser("network")),
    "etcdctl-perf": (f"{TOOLS}/etcdctl/*.txt", make_tool_parser("control_plane")),
    "etcdctl-sizes": (f"{PROBES}/etcdctl/status.json", control_plane_parse.parse_endpoint_sizes),
    "etcdctl-keys": (f"{PROBES}/etcdctl/get*.json", control_plane_parse.parse_key_count),
    "etcd-metrics": (f"{PROBES}/etcd/*.txt", etcd.parse_etcd_metrics),
    "etcd-counters": (f"{PROBES}/etcd/*.txt", lambda s: probes_api.parse_counters(s.encode(), at_s=1.0)),
    "etcd-status": (f"{PROBES}/member/status*.json", lambda s: probes_api.parse_status(s.encode())),
    "etcd-members": (f"{PROBES}/member/member*.json", lambda s: probes_api.parse_member_list(s.encode())),
    "etcd-hash": (f"{PROBES}/member/hashkv.json", lambda s: probes_api.parse_hash(s.encode())),
    "etcd-flags": (f"{PROBES}/member/*.yaml", flags.parse_etcd_config),
    # It requires numbers where the kernel prints them; `diagnose` reports the error as a problem.
    "proc": (f"{PROBES}/member/scan*.txt", ignore_value_errors(probes_host.parse_process_scan)),
    "site": (f"{PROBES}/member/installation*.txt", discovery.parse_installation),
    "place": (f"{PROBES}/member/data-dir.txt", probes_host.parse_data_dir_info),
    "etcd-log": (f"{PROBES}/member/log.txt", lambda s: probes_host.parse_log_tail(s, since_unix_s=1.0, now_unix_s=2e9)),
    "network": (f"{PROBES}/network/*.txt", network_parse.build_network_query("n1").parse),
    "node-config": (f"{PROBES}/node_config/*.txt", parse_node_config_output),
    "psi-support": (f"{PROBES}/psi_support/*.txt", status.build_support_query().parse),
    "api-metrics": (
        f"{PROBES}/apiserver/metrics*",
        lambda s: apiserver_metrics.parse_apiserver_metrics(split_lines(s)),
    ),
    "api-requests": (f"{PROBES}/apiserver/metrics*", lambda s: api_metrics.parse_api_metrics(split_lines(s))),
    "cadvisor": (f"{PROBES}/cadvisor/*.txt", lambda s: status.parse_cadvisor_metrics(s.encode())),
    "prometheus": (
        f"{PROBES}/prometheus/*.json",
        ignore_value_errors(lambda s: query.parse_query_response(200, s.encode())),
    ),
    "ceph": (
        f"{PROBES}/ceph/*.json",
        lambda s: [
            parser(s)
            for parser in (
                storage_parse.parse_pools,
                storage_parse.parse_crush_rules,
                storage_parse.parse_osd_tree,
                storage_parse.parse_placements,
                storage_parse.parse_osd_metadata,
            )
        ],
    ),
    "openstack": (
        f"{PROBES}/openstack/*.json",
        lambda s: (
            storage_parse.parse_server(s, "c"),
            storage_parse.parse_volume(s),
            storage_parse.parse_rbd_backends(s),
        ),
    ),
}


def run_each_seed(trial: Callable[[random.Random], object]) -> None:
    for seed in SEEDS:
        try:
            trial(random.Random(seed))
        except Exception as error:
            error.add_note(f"to reproduce: STRESSOR_FUZZ_SEEDS={seed}:{seed + 1}")
            raise


def read_fixtures(pattern: str) -> list[str]:
    texts = [path.read_text() for path in sorted(ROOT.glob(pattern))]
    assert texts, pattern
    return texts


@pytest.mark.parametrize("name", PARSERS)
def test_corrupted_output_raises_nothing(name: str) -> None:
    pattern, parser = PARSERS[name]
    valid = read_fixtures(pattern)
    run_each_seed(lambda rng: parser(corrupt_text(rng.choice(valid), rng)))


@pytest.mark.parametrize(
    ("pattern", "load"),
    [("phases/*.yaml", load_phases), ("inventories/*.yaml", load_inventory)],
    ids=["phases", "inventory"],
)
def test_a_damaged_file_is_read_or_refused(tmp_path: Path, pattern: str, load: Callable[[Path], object]) -> None:
    path = tmp_path / "file.yaml"
    valid = [re.sub(r"(?m)^ *#.*\n", "", fixture) for fixture in read_fixtures(pattern)]

    def run_trial(rng: random.Random) -> None:
        path.write_text(corrupt_text(rng.choice(valid), rng))
        with suppress(ConfigError):
            load(path)

    run_each_seed(run_trial)


@pytest.mark.parametrize(
    "content",
    [
        "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(30)),
        "[" * 100_000,
        "suite: !!python/object/apply:os.system [id]",
        "suite: " + "9" * 5000,
        "suite: !!int x",
        "suite: !!bool x",
        "# " + "x" * 2**25,
    ],
    ids=["laughs", "deep", "code", "digits", "no-int", "no-bool", "huge"],
)
def test_yaml_bomb_is_refused_with_file_and_line(tmp_path: Path, content: str) -> None:
    (path := tmp_path / "bomb.yaml").write_text(content)
    for load in (load_phases, load_inventory):
        with pytest.raises(ConfigError, match=r"bomb\.yaml:\d"):
            load(path)


def test_corrupted_journal_renders_in_every_format_or_is_refused() -> None:
    stories = (
        journals.build_passed_run(),
        journals.build_unproven_run(),
        journals.build_recovered_run(),
        journals.build_loading_run(),
    )

    def run_trial(rng: random.Random) -> None:
        records = journals.encode_journal(rng.choice(stories)).decode().splitlines()
        index = rng.choice((0, 1, rng.randrange(len(records)), rng.randrange(len(records))))
        records[index] = corrupt_text(records[index], rng)
        try:
            journal = parse_journal("\n".join([*records, ""]).encode(), "j")
        except JournalError:
            return
        report, board = build_report(journal), DashboardState()
        board.apply_records(journal.records)
        assert journal.header is not None
        rendered = [
            text.render_text_report(report),
            render_screen_report(report),
            markdown.render_markdown_report(report),
            render_html_report(journal),
        ]
        rendered += [line.text for line in render_frame(journal.header, board, 12.0, Viewport())]
        assert "\x1b" not in "".join(rendered) + render_progress_line(journal.header, board, 12.0)
        assert json.loads(as_json.render_json_report(report))["verdict"] == report.verdict

    run_each_seed(run_trial)


@pytest.mark.ci
def test_i4_corrupted_etcd_number_is_not_zero() -> None:
    assert probes_api.parse_hash(b'{"hash": "x", "hash_revision": "7"}') is None
    assert probes_api.parse_status(b'{"header": {}, "version": "3.6", "raftIndex": 1e999}') is None
