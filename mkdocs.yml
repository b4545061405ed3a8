site_name: stressor
# The site must be readable from a disk, without a network.
use_directory_urls: false
theme: {name: mkdocs, highlightjs: false, color_mode: auto}
validation: {anchors: warn}
hooks: [scripts/pages/site_hook.py]
nav:
  - Start:
      - index.md
      - install.md
      - getting-started.md
      - concepts.md
      - access.md
      - closed-networks.md
  - Assess:
      - environments.md
      - limitations.md
      - security.md
      - benchmarks.md
  - Test:
      - assessment.md
      - capacity.md
      - capacity-method.md
      - soak.md
      - health-checks.md
      - running.md
      - results.md
      - Phases:
          - phases/compute.md
          - phases/storage.md
          - phases/network.md
          - phases/control-plane.md
  - Stop and recover:
      - runbooks/stop-load.md
      - runbooks/lost-quorum.md
      - abort.md
      - etcd-diagnosis.md
      - etcd-recovery.md
      - etcd-restore.md
  - Track changes:
      - Compare before and after an upgrade: upgrade.md
      - nightly.md
      - schedule.md
      - result-files.md
      - monitoring.md
      - profiling.md
      - psi.md
  - Look up:
      - reference/cli.md
      - reference/commands.md
      - reference/findings.md
      - reference/inventory.md
      - reference/phase-file.md
      - reference/signals.md
      - reference/soak-rules.md
      - reference/regression-rules.md
