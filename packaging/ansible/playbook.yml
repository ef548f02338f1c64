# Sets up a Bellwether cluster, or changes one that it has set up. docs/guides/deployment.md is its manual.
#
# The ./ makes Ansible load the role by its path, even inside a collection, where it would ignore the role's plugins.
- name: Check the hosts, and start the nodes that are not running
  hosts: bellwether:bellwether_backup
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the hosts
      ansible.builtin.import_role: {name: ./bellwether, tasks_from: prepare.yml}

- name: Restart one node at a time
  hosts: bellwether:&bellwether_reached
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Apply a new package or setting
      ansible.builtin.include_role: {name: ./bellwether, tasks_from: restart.yml}
      when: bellwether_needs_restart and not ansible_check_mode

- name: Secure the cluster
  hosts: bellwether:&bellwether_reached
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Require logins  # noqa: run-once[task]
      ansible.builtin.import_role: {name: ./bellwether, tasks_from: auth.yml}
      run_once: true

- name: Back up continuously
  hosts: bellwether_backup:&bellwether_reached
  become: true
  gather_facts: false
  tasks:
    - name: Set up the backup
      ansible.builtin.import_role: {name: ./bellwether, tasks_from: backup.yml}

- name: Report what is left to do
  hosts: bellwether:bellwether_backup
  become: true
  gather_facts: false
  tasks:
    - name: Check the result
      ansible.builtin.import_role: {name: ./bellwether, tasks_from: report.yml}
