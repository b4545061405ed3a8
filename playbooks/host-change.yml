---
# Sets the kernel argument on one host, or reboots it, for `stressor psi enable --via ansible`. stressor decides the
# order and verifies the result. The command has no effect after another reboot, or with --check.

- name: Apply one change to one host
  hosts: "control_plane:workers{{ ':etcd:!bystanders' if 'etcd' in groups else '' }}"
  gather_facts: false
  ignore_unreachable: true
  vars:
    stressor_step: "{{ lookup('ansible.builtin.file', stressor_plan) | from_json }}"
  tasks:
    - name: Change it
      ansible.builtin.raw: "{{ stressor_step.command }}"
      register: stressor_said
      changed_when: true
      failed_when: false
      when: inventory_hostname == stressor_step.host

    - name: Save the output
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      vars:
        ansible_become: false
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
        stressor_document:
          schema_version: 1
          hosts: "{{ {inventory_hostname: {'change': stressor_said}} }}"
      delegate_to: localhost
      when: inventory_hostname == stressor_step.host
