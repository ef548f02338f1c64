namespace: bellwether
name: cluster
version: 0.11.0
description: Sets up and changes a Bellwether cluster with TLS, authentication and a continuous backup
readme: README.md
authors: [The Bellwether authors]
license: [Apache-2.0]
tags: [database, linux]
build_ignore: [.ansible, .ansible-lint]
