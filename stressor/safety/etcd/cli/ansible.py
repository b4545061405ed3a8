"""Entry points for `--via ansible` and for playbooks/etcd-diagnose.yml.

Ansible and ansible-runner run as child processes and are never imported (I6).
"""

import os
import sys
from functools import partial
from pathlib import Path

from stressor.access.playbooks import RUNNER_PROGRAM, PlaybookRunner, find_ansible, read_playbook_results
from stressor.base.common.installation import format_install_command
from stressor.base.errors import ConfigError
from stressor.safety.etcd.cli.ansible_routes import write_route_inventory
from stressor.safety.etcd.cli.target import find_cluster_uid
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.ansible import AnsibleTransport, build_playbook_command, parse_playbook_members


def create_ansible_transport(inventory: str | None) -> AnsibleTransport:
    """Create the playbook runner for `inventory`. Raises ConfigError if Ansible or the inventory is missing."""
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    if inventory is None or not Path(inventory).exists():
        raise ConfigError(("--via ansible needs an existing inventory. Pass it with --inventory.",))
    if ansible is None or not (ansible.folder / RUNNER_PROGRAM).exists():
        raise ConfigError((f"--via ansible needs Ansible. Run: {format_install_command('ansible-core')}",))
    runner = PlaybookRunner(ansible, Path(inventory), write_extra_inventory=partial(write_route_inventory, os.environ))
    return AnsibleTransport(runner.run_playbook)


def read_playbook_command(query: str, answers: str) -> str:
    """Return the next command that playbooks/etcd-diagnose.yml runs on a host. Raises ConfigError."""
    return read_playbook_results(answers, lambda text: build_playbook_command(query, text))


def collect_playbook_facts(inventory: str | None, answers: str | None) -> tuple[MemberFacts, ...]:
    """Read member facts from a playbook's answers file. Without `answers`, run the playbook. Raises ConfigError."""
    if answers is None:
        facts = create_ansible_transport(inventory).collect_facts()
        return classify_members(facts, find_cluster_uid(inventory))
    return classify_members(read_playbook_results(answers, lambda text: parse_playbook_members(text, {})), None)
