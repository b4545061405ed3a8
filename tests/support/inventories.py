"""Read an inventory without Ansible, ssh_config or stored state."""

from stressor.access.config.yaml_loader import read_yaml
from stressor.access.inventory.parse import read_groups
from stressor.access.inventory.schema import build_inventory_with_ssh_settings, find_unread_variables


def load_inventory(path):
    """Load a plain YAML inventory. Raises ConfigError with every error.

    Names are not resolved, and `ansible_user` defaults to root.
    """
    return build_inventory_with_ssh_settings(path, read_groups(read_yaml(path)), find_unread_variables(path))[0]
