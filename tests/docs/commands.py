"""Which test runs each command shown in the README and docs/. Keys match the start of a line.

test_typed.py runs the other stressor commands, and tests/e2e runs the tutorial, the runbooks and schedule.md.
"""

import re
import shlex
from collections.abc import Iterator

from tests.support.paths import ROOT

_DIST = "package/test_dist.py"
_CHECKED = "access/playbooks/test_check_mode.py"
_IMAGE = "e2e/test_image.py"
_LOGIN = "e2e/test_manifests.py::test_a_login_may_do_what_it_needs_and_nothing_else"
RUN_BY = {
    r"make demo|stressor demo$": "e2e/test_runbooks.py::test_demo_completes",
    r"stressor demo --simulated": ("load/run/watch/test_commands.py::test_simulated_demo_is_not_listed_as_a_real_run"),
    r"stressor profile collect .*--phase ": (
        "measure/profiling/test_collect_cli.py::test_phase_collection_is_stored_only_if_the_load_outlasts_it"
    ),
    r"stressor init .*--health-check rancher": (
        "load/init/test_health_checks.py::test_printed_command_adds_a_check_that_sees_the_etcd_of_rancher"
    ),
    r"stressor image (build|load)": f"{_IMAGE}::test_a_run_uses_the_image_that_build_and_load_delivered",
    r"stressor image push": f"{_IMAGE}::test_a_run_pulls_from_a_registry_that_requires_a_password",
    r"stressor watch --serve": "docs/test_shells.py::test_the_page_of_a_run_is_served",
    r"stressor exporter serve|curl ": "docs/test_shells.py::test_curl_gets_the_metrics",
    r'eval "\$\(stressor completion': "docs/test_shells.py::test_a_shell_completes",
    r"sh abort-CLUSTER\.sh": ("safety/abort/test_shell_script.py::test_real_host_is_proven_clean"),
    r"ansible-playbook .*/(etcd-diagnose|host-audit)": f"{_CHECKED}::test_check_mode_changes_nothing",
    r"ansible-playbook .*/host-prepare": (f"{_CHECKED}::test_host_prepare_is_idempotent_and_can_be_undone"),
    r"ansible-playbook .*/etcd-recover": (
        "access/playbooks/test_etcd_recover.py::test_i7_playbook_kills_only_the_verified_etcds"
    ),
    r"kubectl (apply -f rbac|create token)": _LOGIN,
    r"stressor manifests uninstall": (
        "track/manifests/test_uninstall.py::test_load_images_and_empty_directories_are_removed"
    ),
    r"pipx install": f"{_DIST}::test_pipx_installs_it_and_it_works_without_a_network",
    r"python3 -m venv /opt|export PATH=/opt/stressor/|pip install --no-index": (
        f"{_DIST}::test_both_images_are_built_without_an_engine_and_run"
    ),
}
"""The test that runs each command, with different names and paths."""
NOT_RUN = {
    r"ssh (-t )?jump\.example\.com": "the experiment `closed-network` runs the same commands without the jump host",
    r"make test": "it is what runs the tests",
    r"podman build": f"no engine runs where tests do: {_DIST} builds the file with buildah",
    r"kubectl -n monitoring port-forward": "the lab has no Prometheus inside of its cluster",
}
ELSEWHERE = re.compile("|".join(RUN_BY))
"""stressor commands that create a cluster, build an image or never exit."""
TASK_PAGES = ("capacity.md", "upgrade.md", "soak.md", "nightly.md")
"""tests/e2e/test_quick_start.py runs the first command of each, in the quick start's directory."""

_PROGRAMS = (
    "amtool ansible ansible-playbook apt apt-get awk bash buildah cat cd chmod cp crictl ctr curl"
    " docker echo etcdctl etcdutl eval export for git go grep helm if journalctl jq kubectl less ls"
    " make man mkdir mv oc perf pip pipx podman promtool psql python python3 rm scp sed sh source"
    " sqlite3 ssh ssh-keygen sudo systemctl tar uv wget"
)
_COMMAND = re.compile(rf"({_PROGRAMS.replace(' ', '|')}|\S*/bin/\S+|\./\S+) |\(|\w+=\S+$|done$")
"""Indented blocks also hold output and files. A command is recognised by its program or by `$`."""


def read_first_command(page: str) -> tuple[str, ...]:
    """Return the arguments of the page's first indented line, which must be a stressor command."""
    lines = re.findall(r"(?m)^ {4}(\S.*)", (ROOT / "docs" / page).read_text())
    program, *argv = shlex.split(lines[0], comments=True)
    assert program == "stressor", f"{page} starts with `{lines[0]}`: put its stressor command first"
    return tuple(argv)


def list_documented_commands() -> Iterator[str]:
    """Yield the commands that neither test_typed.py nor the console blocks cover."""
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        text = re.sub(r"(?ms)^```.*?^```$", "", page.read_text())
        for prompt, raw_line in re.findall(r"(?m)^ {4}(\$ )?(\S.*)", text):
            line = re.split(r" +# ", raw_line)[0].replace(".venv/bin/stressor", "stressor")
            if line.startswith("stressor "):
                is_elsewhere = re.match(r"stressor (lab|demo)", line) or ELSEWHERE.match(line)
                yield from (line,) if is_elsewhere else ()
            elif prompt or _COMMAND.match(line):
                yield line
