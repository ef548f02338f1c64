bellwether:
  hosts:
    node-[1:3]:
bellwether_backup:
  hosts:
    backup:
all:
  vars:
    bellwether_package: bellwether.deb
