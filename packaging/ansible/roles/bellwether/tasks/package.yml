# Runs files/package on a copy of whatever is new. A check leaves nothing behind, so a dry run includes it.
- name: Use a temporary directory
  check_mode: false
  diff: false
  block:
    - name: Create a temporary directory
      ansible.builtin.tempfile: {state: directory, path: /var/cache}
      register: bellwether_stage
      changed_when: false

    - name: Upload the package
      ansible.builtin.copy:
        src: "{{ bellwether_package_file }}"
        dest: "{{ bellwether_stage.path }}/package.{{ 'deb' if bellwether_package.endswith('.deb') else 'tar.gz' }}"
        mode: "0644"
      changed_when: false
      when: bellwether_needs_package

    - name: Upload the settings
      ansible.builtin.template: {src: node.toml.j2, dest: "{{ bellwether_stage.path }}/node.toml", mode: "0644"}
      changed_when: false
      when: bellwether_with_settings

    - name: Use the package and the settings to {{ bellwether_action }}
      ansible.builtin.script: {cmd: "package {{ bellwether_action }}", chdir: "{{ bellwether_stage.path }}"}
      changed_when: bellwether_action == 'install'
      register: bellwether_use
      # In a block with `always`, ansible-core 2.14 would let the other hosts go on after a failure.
      failed_when: false

    - name: Remove the temporary directory
      ansible.builtin.file: {path: "{{ bellwether_stage.path }}", state: absent}
      changed_when: false

- name: Require success
  ansible.builtin.fail: {msg: "{{ bellwether_use.stdout | default(bellwether_use) }}{{ bellwether_use.stderr | default('') }}"}
  when: bellwether_use.rc | default(1) != 0

- name: Note what is installed
  when: bellwether_action == 'install'
  block:
    - name: Record the cluster and the package on the host
      ansible.builtin.copy:
        content: "secret={{ bellwether_made.secret_sum }}\npackage={{ bellwether_package_stat.stat.checksum }}\n"
        dest: /etc/bellwether/ansible.state
        mode: "0600"
      diff: false

    - name: Note that the host is up to date
      ansible.builtin.set_fact: {bellwether_needs_package: false, bellwether_needs_restart: false}
