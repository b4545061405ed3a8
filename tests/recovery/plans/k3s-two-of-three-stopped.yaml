---
R2:
  why:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  stages:
  - stage: revive without a restart
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /var/lib/rancher/k3s/data/v1/bin/k3s  -> done continued'
    - 'n2 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /var/lib/rancher/k3s/data/v1/bin/k3s  -> done continued'
    until: every host has said that it is done
    always: false
  notes: []
---
R4:
  why:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  stages:
  - stage: does their storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/rancher/k3s/server/db/etcd 1 30  -> done flushed'
    - 'n2 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/rancher/k3s/server/db/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the units, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 k3s.service  -> done held'
    - 'n2 (15 s): sh /run/stressor/recover.sh hold r1 180 k3s.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: end the wedged etcds
    commands:
    - 'n1 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/rancher/k3s/server/db/etcd/member/snap/db 812 1000 /var/lib/rancher/k3s/data/v1/bin/k3s stopped  -> done ended'
    - 'n2 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/rancher/k3s/server/db/etcd/member/snap/db 812 1000 /var/lib/rancher/k3s/data/v1/bin/k3s stopped  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: move dead runtime sockets aside
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh socket r1 /run/k3s/containerd/containerd.sock  -> done socket'
    - 'n2 (10 s): sh /run/stressor/recover.sh socket r1 /run/k3s/containerd/containerd.sock  -> done socket'
    until: every host has said that it is done
    always: false
  - stage: start all of them at once
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 k3s.service  -> done started'
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 k3s.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands: []
    until: a linearizable read is answered, 120 s at most
    always: false
  - stage: give the hosts back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 k3s.service  -> done released'
    - 'n2 (15 s): sh /run/stressor/recover.sh release r1 k3s.service  -> done released'
    until: every host has said that it is done
    always: true
  notes: []
---
Refusal:
  reasons:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  - 'n3: no leader'
  next_command: 'read etcd''s log on n1: journalctl -n 50 -u k3s.service'
  by_hand: []
