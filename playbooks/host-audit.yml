---
# What `stressor preflight` would say of hosts that it cannot log in to, but Ansible can. It only reads, with
# --check as without (two checks try a write, and take it back: /run, and the priority of a process).
#
#   ansible-playbook -i INVENTORY playbooks/host-audit.yml
#
# The scripts come from `stressor preflight --script`, and `stressor preflight --answers` judges what they bring.
# Hosts need sh, no Python. With -e stressor_answers=/PATH/FILE the answers go to that file.

- name: Read which scripts there are
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    stressor_command: "{{ stressor_program | default(ansible_playbook_python ~ ' -m stressor') }}"
  tasks:
    - name: Ask stressor
      ansible.builtin.set_fact:
        stressor_scripts: "{{ lookup('ansible.builtin.pipe', stressor_command ~ ' preflight --script') | from_json }}"

- name: Read what a run needs of its hosts
  hosts: "control_plane:workers:bystanders{{ ':etcd' if 'etcd' in groups else '' }}"
  gather_facts: false
  ignore_unreachable: true
  vars:
    ansible_ssh_use_tty: false
    stressor_scripts: "{{ hostvars['localhost'].stressor_scripts }}"
  tasks:
    - name: Check privileges, tools, cgroups, timers and sshd
      ansible.builtin.raw: "{{ stressor_scripts.checks }}"
      register: stressor_checks
      changed_when: false
      failed_when: false
      check_mode: false
      timeout: 60

    - name: See what room there is
      ansible.builtin.raw: "{{ stressor_scripts.room }} {{ stressor_folders | select | map('quote') | join(' ') }}"
      vars:
        stressor_folders: "{{ [scratch_dir | default(''), etcd_data_dir | default('')] }}"
      register: stressor_room
      changed_when: false
      failed_when: false
      check_mode: false
      timeout: 30
      when: stressor_checks.rc is defined

    - name: Look for snapshots of etcd
      ansible.builtin.raw: "{{ stressor_scripts.snapshots }}"
      register: stressor_snapshots
      changed_when: false
      failed_when: false
      check_mode: false
      timeout: 30
      when:
        - stressor_checks.rc is defined
        - inventory_hostname in groups['control_plane'] or 'etcd' in group_names

    - name: Put the answers together
      ansible.builtin.set_fact:
        stressor_told: >-
          {{ {'checks': stressor_checks, 'room': stressor_room}
             | combine({} if stressor_snapshots is skipped else {'snapshots': stressor_snapshots}) }}

- name: Say what stands in the way
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_become: false
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    stressor_command: "{{ stressor_program | default(ansible_playbook_python ~ ' -m stressor') }}"
    stressor_hosts: >-
      {{ groups['all'] | map('extract', hostvars) | selectattr('stressor_told', 'defined')
         | map(attribute='inventory_hostname') | list }}
    stressor_document:
      schema_version: 1
      hosts: "{{ dict(stressor_hosts | zip(stressor_hosts | map('extract', hostvars, 'stressor_told'))) }}"
  tasks:
    - name: Keep the answers
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      when: stressor_answers is defined

    - name: Judge the answers
      ansible.builtin.command:
        cmd: "{{ stressor_command }} preflight --answers -"
        stdin: "{{ stressor_document | to_json }}"
      register: stressor_verdict
      changed_when: false
      # 3: some check has failed.
      failed_when: stressor_verdict.rc not in [0, 3]
      check_mode: false

    - name: Show the verdict
      ansible.builtin.debug:
        msg: "{{ stressor_verdict.stdout_lines }}"
