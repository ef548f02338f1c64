- name: Require logins
  ansible.builtin.import_tasks: enable_auth.yml

- name: Write the variables for the command line
  ansible.builtin.template: {src: cluster.env.j2, dest: "{{ bellwether_dir }}/cluster.env", mode: "0600"}
  delegate_to: localhost
  vars: {ansible_become: false}
  when: bellwether_made.is_writable

# cluster.env tells a later run of the cluster, but it has this machine's paths, so a clone from git lacks it.
- name: Mark secrets that git may share as those of a cluster
  ansible.builtin.copy:
    content: "These secrets belong to a cluster, so the playbook does not bootstrap another one with them.\n"
    dest: "{{ bellwether_dir }}/bootstrapped"
    mode: "0644"
    force: false
  delegate_to: localhost
  vars: {ansible_become: false}
  when: bellwether_made.is_writable and bellwether_made.is_encrypted
