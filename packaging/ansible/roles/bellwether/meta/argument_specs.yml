argument_specs:
  main:
    short_description: The tasks of the playbook bellwether.cluster.deploy
    description:
      - Import that playbook, because the role refuses to run alone. The nodes are the group C(bellwether), and the
        group C(bellwether_backup) has the hosts that back them up.
      - A variable whose name is one typo away from one of these is refused, unless you have also set the right
        one, or another variable uses it. Other unused variables that begin with C(bellwether_) cause a warning.
    options:
      bellwether_package:
        description: The Debian package or the archive of a release, on this machine. A relative path begins at the inventory.
        type: path
        required: true
      bellwether_secrets:
        description:
          - The directory on this machine with the cluster secret, the CA, the certificates and the passwords. A relative
            path begins at the inventory. Each cluster needs its own.
          - Keep the dot if your inventory is a directory. Otherwise Ansible parses the passwords as hosts, and prints them.
          - If a secret or a certificate there is encrypted with ansible-vault, new secrets are encrypted too, and the
            playbook turns on pipelining for the rest of the run, so that Ansible writes no secret to a temporary file.
            The become method C(su) and C(ANSIBLE_KEEP_REMOTE_FILES) prevent pipelining.
        type: path
        default: .secrets
      bellwether_address:
        description:
          - The name or IP address at which clients and the other nodes reach this node. The default is its
            C(ansible_host), or else its name.
          - Set it in the inventory. It cannot depend on facts, because a host that is down has none.
        type: str
      bellwether_certificate_names:
        description:
          - More DNS names and IP addresses for this node's certificate, such as that of a load balancer. The names in
            C(NODE.ext) in the directory of secrets count, too.
          - A certificate keeps the names that it has on the node. To drop one, remove it here, delete C(NODE.ext),
            C(NODE.crt) and the node's C(/etc/bellwether/node.crt), and run the playbook.
        type: list
        elements: str
        default: []
      bellwether_settings:
        description:
          - "More settings for C(node.toml), such as C({max_connections: 20000}). Set C(port) in the inventory."
          - The playbook itself sets C(node_id), C(advertise_url), C(peers), C(join), C(cluster_secret_file), C(cert_file)
            and C(key_file).
          - C(data_dir), C(audit_log_file) and Unix sockets must be in C(/var/lib/bellwether), unless a drop-in of the
            service allows another directory.
        type: dict
        default: {}
      bellwether_backup_every:
        description: The time between two full backups.
        type: str
        default: 1h
      bellwether_backup_keep:
        description: The number of full backups to keep.
        type: int
        default: 24
      bellwether_wait_seconds:
        description: How long to wait for a node to be ready, and for the backup to save a write.
        type: float
        default: 300
