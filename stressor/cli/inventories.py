import os
import sys
from pathlib import Path

from stressor.config.ansible_inventory import read_inventory
from stressor.model import Inventory
from stressor.playbooks import find_ansible


def open_inventory(path: Path) -> Inventory:
    """Load the inventory at `path`, using Ansible if it is installed and needed. Raises ConfigError."""
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    return read_inventory(path, None if ansible is None else ansible.run_program)
