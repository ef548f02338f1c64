- name: Update a host that is not a node
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: false}
  when: bellwether_needs_package and not ansible_check_mode

- name: Install the password of the backup
  ansible.builtin.copy:
    src: "{{ bellwether_dir }}/backup.password"
    dest: /etc/bellwether/backup.password
    group: bellwether-backup
    mode: "0640"
  diff: false
  when: not (ansible_check_mode and 'create backup.password' in bellwether_made.stdout_lines)

- name: Write the settings of the backup
  ansible.builtin.template: {src: backup.env.j2, dest: /etc/bellwether/backup.env, mode: "0644"}

- name: Try the login of the backup
  ansible.builtin.command: bellwether user list --user backup --password-file /etc/bellwether/backup.password
  environment: "{{ bellwether_client }}"
  register: bellwether_login
  check_mode: false
  changed_when: bellwether_login.rc != 0
  failed_when: false

- name: Create the user of the backup
  ansible.builtin.shell:
    cmd: |
      read -r password
      as_root() { bellwether "$@" --user root --password-file <(echo "$password"); }
      as_root user add backup <backup.password || as_root user passwd backup <backup.password || exit
      as_root user grant-role backup root
    stdin: "{{ bellwether_root_password }}"
    chdir: /etc/bellwether
    executable: /bin/bash
  environment: "{{ bellwether_client }}"
  register: bellwether_user
  changed_when: true
  failed_when: false
  no_log: true
  when: bellwether_login is changed and not ansible_check_mode

- name: Require that user
  ansible.builtin.fail: {msg: "{{ bellwether_user.stderr }}"}
  when: bellwether_user.rc | default(0) != 0

- name: Ask whether the backup has worked with these files
  ansible.builtin.command: sha256sum --check --status /etc/bellwether/ansible.backup
  register: bellwether_backup_files
  check_mode: false
  changed_when: false
  failed_when: false

- name: Start the backup
  ansible.builtin.systemd:
    name: bellwether-backup
    enabled: true
    state: "{{ 'restarted' if bellwether_backup_files.rc or bellwether_login is changed else 'started' }}"
  register: bellwether_backup_start

- name: Wait until the backup saves a new write
  ansible.builtin.shell: |
    rm -f /etc/bellwether/ansible.backup
    probe=$(date +%s)
    bellwether put backup-probe $probe --user backup --password-file /etc/bellwether/backup.password || exit
    until [ "$(bellwether get backup-probe --from /var/lib/bellwether-backup 2>/dev/null)" = $probe ]; do
        if [ $SECONDS -gt {{ bellwether_wait_seconds | int }} ]; then
            journalctl --unit bellwether-backup --output cat --lines 10 >&2
            exit 1
        fi
        sleep 1
    done
    umask 077
    sha256sum /etc/bellwether/{ansible.state,ca.crt,backup.env,backup.password} >/etc/bellwether/ansible.backup
  args: {executable: /bin/bash}
  environment: "{{ bellwether_client }}"
  changed_when: true
  when: bellwether_backup_start is changed and not ansible_check_mode
