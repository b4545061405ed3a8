---
R2:
  why:
  - 'n1: wedged: stopped'
  stages:
  - stage: revive without a restart
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /usr/bin/etcd  -> done continued'
    until: every host has said that it is done
    always: false
  notes: []
---
R4:
  why:
  - 'n1: wedged: stopped'
  stages:
  - stage: does their storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the units, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 etcd.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: end the wedged etcds
    commands:
    - 'n1 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/etcd/member/snap/db 812 1000 /usr/bin/etcd stopped  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: start all of them at once
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 etcd.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands: []
    until: a linearizable read is answered, 120 s at most
    always: false
  - stage: give the hosts back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 etcd.service  -> done released'
    until: every host has said that it is done
    always: true
  notes: []
---
Refusal:
  reasons:
  - 'n1: wedged: stopped'
  - 'n2: no leader'
  - 'n3: unknown'
  next_command: 'read etcd''s log on n1: journalctl -n 50 -u etcd.service'
  by_hand: []
