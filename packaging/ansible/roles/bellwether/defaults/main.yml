# The Debian package or the archive of a release. A relative path begins at the inventory.
bellwether_package: ""
# The directory on this machine with the cluster's secret, CA and passwords. A relative path begins at the inventory.
# Keep the dot: in a directory of inventories, Ansible would read the passwords as names of hosts, and print them.
bellwether_secrets: .secrets
# More lines for node.toml, such as {max_connections: 20000}.
bellwether_settings: {}
# The time between full backups, and how many are kept.
bellwether_backup_every: 1h
bellwether_backup_keep: 24
# How long to wait for a node to be ready, and for the backup to save a write.
bellwether_wait_seconds: 300
# A host can also set bellwether_address: the name or IP address at which nodes and clients reach it. The default is
# its ansible_host, or else its name.
