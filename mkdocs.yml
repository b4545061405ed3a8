site_name: stressor
# The site must be readable from a disk, without a network.
use_directory_urls: false
theme: {name: mkdocs, highlightjs: false, color_mode: auto}
validation: {anchors: warn}
nav:
  - Start:
      - index.md
      - install.md
      - getting-started.md
      - concepts.md
      - access.md
      - environments.md
      - limitations.md
      - security.md
  - Test:
      - running.md
      - results.md
      - capacity.md
      - soak.md
      - phases/compute.md
      - phases/storage.md
      - phases/network.md
      - phases/control-plane.md
  - Emergency:
      - runbooks/stop-load.md
      - runbooks/lost-quorum.md
      - abort.md
      - etcd-diagnosis.md
      - etcd-recovery.md
      - etcd-restore.md
  - Track:
      - nightly.md
      - result-files.md
      - monitoring.md
      - profiling.md
      - psi.md
  - Reference:
      - reference/cli.md
      - reference/commands.md
      - reference/inventory.md
      - reference/phase-file.md
      - reference/signals.md
      - benchmarks.md
