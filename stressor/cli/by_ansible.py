"""`--via ansible`, and what playbooks/etcd-diagnose.yml calls: the same diagnosis, of answers that
Ansible has brought. Ansible and ansible-runner are children, never imported (I6)."""

import os
import sys
import time
from pathlib import Path
from typing import NoReturn

import click

from stressor.cli.answers import read
from stressor.cli.diagnose import conclude
from stressor.core.diagnosis import diagnose as judge
from stressor.engine.played import Stagehand, command, members
from stressor.errors import ConfigError
from stressor.playbooks import RUNNER_PROGRAM, Playbooks, find_ansible


def stagehand(inventory: str | None) -> Stagehand:
    """Who plays the playbooks for `inventory`. Raises ConfigError with what is missing for it."""
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    if inventory is None or not Path(inventory).exists():
        raise ConfigError(("--via ansible: name the inventory by --inventory",))
    if ansible is None or not (ansible.folder / RUNNER_PROGRAM).exists():
        raise ConfigError(("--via ansible: pip install ansible-core ansible-runner",))
    return Stagehand(Playbooks(ansible, Path(inventory)).play)


def print_command(question: str, answers: str) -> NoReturn:
    """Print what playbooks/etcd-diagnose.yml runs next on a host, and end. Raises ConfigError."""
    click.echo(read(answers, lambda text: command(question, text)))
    sys.exit(0)


def diagnose(inventory: str | None, answers: str | None, output: str) -> NoReturn:
    """Judge what a playbook has brought, and end; without `answers` play it. Raises ConfigError."""
    began_s = time.monotonic()
    facts = stagehand(inventory).look() if answers is None else read(answers, lambda text: members(text, {}))
    found = judge(facts, now_unix_s=time.time())
    conclude(found, facts, None, output, time.monotonic() - began_s)
