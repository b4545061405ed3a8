"""`stressor run` without preflight, which requires hosts that are nodes. Reads a pickled plan and inventory."""

import pickle
import sys
from pathlib import Path

from stressor.cli import wiring
from stressor.cluster.connect import load_inventory_credentials, open_cluster
from stressor.main import raise_descriptor_limit

if __name__ == "__main__":
    raise_descriptor_limit()
    plan, site = pickle.loads(Path(sys.argv[1]).read_bytes())
    api = wiring.ApiConnection(open_cluster(site), load_inventory_credentials(site), site.kubeconfig_path, "c")
    names = {name: name for name in plan.guarded}
    finish, _ = wiring.execute_run(wiring.RunRequest(plan, site, api, names, 0.5, "", sys.stderr))
    print(finish.summary, file=sys.stderr)
    sys.exit(finish.exit_code)
