apiVersion: v2
name: bellwether
description: A replicated key-value store that speaks etcd's API and manages its own members
version: 0.11.0
appVersion: 0.11.0
