# One play cannot start all nodes at once and then restart one at a time, so playbook.yml calls the other task files.
- name: Refuse to run without the playbook
  ansible.builtin.fail:
    msg: >-
      The role alone would leave the cluster without authentication and a backup. Nothing was changed. Replace it in
      your playbook with an entry beside your plays, `- import_playbook: {{ _playbook }}`.
  vars:
    _playbook: "{{ 'bellwether.cluster.deploy' if '/ansible_collections/' in role_path else role_path | dirname | dirname ~ '/playbook.yml' }}"
