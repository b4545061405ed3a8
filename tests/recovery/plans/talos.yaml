---
Refusal:
  reasons:
  - talos manages this etcd, so stressor changes nothing
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  - 'n3: wedged: stopped'
  - if the majority is permanently lost, --majority-gone --confirm prod prints the restore procedure
  next_command: talosctl -n IP,IP,IP service etcd
  by_hand:
  - 'any machine with talosctl: talosctl -n IP,IP,IP service etcd'
  - 'any machine with talosctl: talosctl -n IP,IP,IP etcd status'
