# Gives the playbook its full name, bellwether.cluster.deploy.
- name: Set up or change a Bellwether cluster
  ansible.builtin.import_playbook: ../playbook.yml
