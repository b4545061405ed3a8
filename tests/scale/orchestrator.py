"""`stressor run` without preflight, which requires hosts that are nodes. Reads a pickled plan and inventory."""

import pickle
import sys
from pathlib import Path

from stressor.load.run import factory as run_factory
from stressor.load.run.execution import execute_run
from stressor.main import raise_descriptor_limit
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.connect import open_cluster

if __name__ == "__main__":
    raise_descriptor_limit()
    plan, inventory = pickle.loads(Path(sys.argv[1]).read_bytes())
    api = run_factory.ApiConnection(open_cluster(inventory), ApiServers(inventory), inventory.kubeconfig_path, "c")
    names = {name: name for name in plan.guarded}
    finish, _ = execute_run(run_factory.RunRequest(plan, inventory, api, names, 0.5, "", sys.stderr))
    print(finish.summary, file=sys.stderr)
    sys.exit(finish.exit_code)
