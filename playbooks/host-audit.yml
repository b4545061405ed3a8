---
# Runs the host checks of `stressor preflight` on hosts that only Ansible can reach. With or without --check it
# changes nothing, except that two checks try a write and undo it: a file in /run, and a process's priority.
#
#   ansible-playbook -i INVENTORY playbooks/host-audit.yml
#
# `stressor preflight --script` supplies the scripts, and `stressor preflight --answers` evaluates their output.
# Hosts need sh but no Python. With -e stressor_answers=/PATH/FILE the output is saved to that file.

- name: Load the check scripts
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    stressor_command: "{{ stressor_program | default(ansible_playbook_python ~ ' -m stressor') }}"
  tasks:
    - name: Ask stressor
      ansible.builtin.set_fact:
        stressor_scripts: "{{ lookup('ansible.builtin.pipe', stressor_command ~ ' preflight --script') | from_json }}"

- name: Run the host checks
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

    - name: Check free disk space
      ansible.builtin.raw: "{{ stressor_scripts.room }} {{ stressor_folders | select | map('quote') | join(' ') }}"
      vars:
        stressor_folders: "{{ [scratch_dir | default(''), etcd_data_dir | default('')] }}"
      register: stressor_room
      changed_when: false
      failed_when: false
      check_mode: false
      timeout: 30
      when: stressor_checks.rc is defined

    - name: Find etcd snapshots
      ansible.builtin.raw: "{{ stressor_scripts.snapshots }}"
      register: stressor_snapshots
      changed_when: false
      failed_when: false
      check_mode: false
      timeout: 30
      when:
        - stressor_checks.rc is defined
        - inventory_hostname in groups['control_plane'] or 'etcd' in group_names

    - name: Combine the output
      ansible.builtin.set_fact:
        stressor_told: >-
          {{ {'checks': stressor_checks, 'room': stressor_room}
             | combine({} if stressor_snapshots is skipped else {'snapshots': stressor_snapshots}) }}

- name: Report the findings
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
    - name: Save the output
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      when: stressor_answers is defined

    - name: Evaluate the output
      ansible.builtin.command:
        cmd: "{{ stressor_command }} preflight --answers -"
        stdin: "{{ stressor_document | to_json }}"
      register: stressor_verdict
      changed_when: false
      # 3: a check failed.
      failed_when: stressor_verdict.rc not in [0, 3]
      check_mode: false

    - name: Show the verdict
      ansible.builtin.debug:
        msg: "{{ stressor_verdict.stdout_lines }}"
