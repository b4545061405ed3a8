"""Prints an inventory's hosts as JSON for the emergency commands, which run this module in a child process.

    python -m stressor.access.inventory.export [FILE]

Without FILE it loads the configured inventory, and prints `null` if there is none. It looks up no name in DNS (I6).
"""

import json
import os
import sys
from pathlib import Path

from stressor.access.config.settings import resolve_settings
from stressor.access.inventory.loader import open_inventory_without_dns
from stressor.access.state.lifeline import encode_set
from stressor.base import wire
from stressor.base.errors import ConfigError


def export_inventory(path: str | None) -> dict[str, object] | None:
    """Return the document that `abort.inventory_client` parses. Raises ConfigError."""
    # A named file must work even if the settings are invalid.
    source = path or resolve_settings(os.environ).get_effective("inventory").value
    if source is None:
        return None
    notes: list[str] = []
    inventory = open_inventory_without_dns(Path(str(source)), notes.append)
    return {
        "path": str(source),
        "cluster": inventory.cluster,
        "cluster_uid": inventory.cluster_uid,
        "hosts": [wire.to_dict(host) for host in inventory.hosts],
        "notes": notes,
    }


if __name__ == "__main__":
    try:
        document = export_inventory(sys.argv[1] if sys.argv[1:] else None)
    except ConfigError as error:
        document = {"problems": error.problems}
    # json.dump would not use the C encoder, and the kill waits for this output.
    sys.stdout.write(json.dumps(document, default=encode_set))
