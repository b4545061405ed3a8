"""Entry points for `--via ansible` and for playbooks/etcd-diagnose.yml.

Ansible and ansible-runner run as child processes and are never imported (I6).
"""

import os
import sys
import time
from pathlib import Path
from typing import NoReturn

import click

from stressor.errors import ConfigError
from stressor.etcd.cli.output import print_diagnosis_and_exit
from stressor.etcd.diagnose.diagnosis import diagnose_cluster as diagnose_facts
from stressor.etcd.recover.ansible import AnsibleTransport, build_playbook_command, parse_playbook_members
from stressor.playbooks import RUNNER_PROGRAM, PlaybookRunner, find_ansible, read_playbook_results


def create_ansible_transport(inventory: str | None) -> AnsibleTransport:
    """Create the playbook runner for `inventory`. Raises ConfigError if Ansible or the inventory is missing."""
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    if inventory is None or not Path(inventory).exists():
        raise ConfigError(("--via ansible needs an existing inventory. Pass it with --inventory.",))
    if ansible is None or not (ansible.folder / RUNNER_PROGRAM).exists():
        raise ConfigError(("--via ansible needs Ansible. Run: pip install ansible-core ansible-runner",))
    return AnsibleTransport(PlaybookRunner(ansible, Path(inventory)).run_playbook)


def print_playbook_command(question: str, answers: str) -> NoReturn:
    """Print the next command that playbooks/etcd-diagnose.yml runs on a host, then exit. Raises ConfigError."""
    click.echo(read_playbook_results(answers, lambda text: build_playbook_command(question, text)))
    sys.exit(0)


def diagnose_via_ansible(inventory: str | None, answers: str | None, output: str) -> NoReturn:
    """Diagnose from a playbook's answers file and exit. Without `answers`, run the playbook. Raises ConfigError."""
    start_s = time.monotonic()
    facts = (
        create_ansible_transport(inventory).collect_facts()
        if answers is None
        else read_playbook_results(answers, lambda text: parse_playbook_members(text, {}))
    )
    diagnosis = diagnose_facts(facts, now_unix_s=time.time())
    print_diagnosis_and_exit(diagnosis, facts, None, output, time.monotonic() - start_s)
