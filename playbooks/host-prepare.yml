---
# Prepares hosts for a run. It makes only the changes that you select; preview them with --check --diff.
#
#   ansible-playbook -i INVENTORY playbooks/host-prepare.yml --check --diff -e stressor_sshd=true
#
# stressor_scratch=true    creates the inventory's scratch_dir, where disk phases write as uid 65534,
#                          and labels it for SELinux, even if it exists
# stressor_sudo_user=NAME  passwordless sudo for NAME: /etc/sudoers.d/stressor (use -K the first time)
# stressor_sshd=true       lets sshd accept many logins at once: /etc/ssh/sshd_config.d/10-stressor.conf
# stressor_undo=true       removes these two files; the scratch folder stays, because it may hold data
#
# It needs Python on the hosts. Without Python, create the same files manually.

- name: Prepare hosts for a run
  hosts: "control_plane:workers:bystanders{{ ':etcd' if 'etcd' in groups else '' }}"
  gather_facts: false
  vars:
    stressor_sudoers_file: /etc/sudoers.d/stressor
    stressor_sshd_file: /etc/ssh/sshd_config.d/10-stressor.conf
    # Debian and Ubuntu call it ssh.
    stressor_sshd_unit: sshd
  tasks:
    - name: Refuse a user name that contains sudoers syntax
      ansible.builtin.assert:
        that: stressor_sudo_user is match('^[a-z_][a-z0-9_-]*$')
        quiet: true
      when: stressor_sudo_user is defined

    - name: Create the scratch folder
      ansible.builtin.file:
        path: "{{ scratch_dir }}"
        state: directory
        owner: "65534"
        group: "65534"
        mode: "0700"
        # Lets confined pods write here. Ignored on hosts without SELinux.
        setype: container_file_t
        selevel: s0
      when:
        - stressor_scratch | default(false) | bool
        - scratch_dir is defined

    - name: Let the user become root without a password
      ansible.builtin.copy:
        content: "{{ stressor_sudo_user }} ALL=(root) NOPASSWD: ALL\n"
        dest: "{{ stressor_sudoers_file }}"
        owner: root
        group: root
        mode: "0440"
        validate: visudo -cf %s
      when:
        - stressor_sudo_user is defined
        - not stressor_undo | default(false) | bool

    - name: Let sshd accept many logins at once, without DNS lookups
      ansible.builtin.copy:
        content: |
          # Of stressor's playbooks/host-prepare.yml. An abort logs in everywhere at once.
          UseDNS no
          MaxStartups 64:30:256
        dest: "{{ stressor_sshd_file }}"
        owner: root
        group: root
        mode: "0600"
        validate: sshd -t -f %s
      notify: Reload sshd
      when:
        - stressor_sshd | default(false) | bool
        - not stressor_undo | default(false) | bool

    - name: Remove the sshd settings
      ansible.builtin.file:
        path: "{{ stressor_sshd_file }}"
        state: absent
      notify: Reload sshd
      when: stressor_undo | default(false) | bool

    - name: Reload sshd before sudo is removed
      ansible.builtin.meta: flush_handlers

    - name: Remove passwordless sudo
      ansible.builtin.file:
        path: "{{ stressor_sudoers_file }}"
        state: absent
      when: stressor_undo | default(false) | bool

  handlers:
    - name: Reload sshd
      ansible.builtin.service:
        name: "{{ stressor_sshd_unit }}"
        state: reloaded
      when: stressor_sshd_unit | length > 0
