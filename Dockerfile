# The binary and nothing else that the build needs. Both stages are of one Debian release: a
# binary does not run with an older C library than the one it was built with.
# The compiler is the one in rust-toolchain.toml.
FROM rust:1.95.0-slim-bookworm AS dependencies
WORKDIR /src
COPY . .
# Nothing that uses them: Docker keeps the layer in which they are built, until they change.
RUN rm -r lessons proto web src crates/*/src \
    && for crate in ./ crates/*/; do mkdir "${crate}src" && touch "${crate}src/lib.rs"; done \
    && echo 'fn main() {}' > src/main.rs

FROM rust:1.95.0-slim-bookworm AS builder
# `--build-arg PROFILE=release` builds faster, without link-time optimisation. `dev` also runs slower.
ARG PROFILE=dist
WORKDIR /src
COPY --from=dependencies /src .
RUN cargo build --locked --profile ${PROFILE}
COPY . .
# For `--version`: `--build-arg BUILD_COMMIT=$(git rev-parse --short HEAD)`.
ARG BUILD_COMMIT
# Newer than the empty ones that were built.
RUN touch src/main.rs src/lib.rs crates/*/src/lib.rs \
    && cargo install --locked --path . --root /out --profile ${PROFILE}

FROM debian:bookworm-slim AS program
RUN useradd --uid 10001 --no-create-home bellwether \
    && install --directory --owner=bellwether --group=root --mode=0770 /data /secret
COPY --from=builder /out/bin/bellwether /usr/local/bin/bellwether
# Under this name, the program takes the flags of etcd.
RUN ln -s bellwether /usr/local/bin/etcd
# SIGTERM drains the node's requests and hands its leadership over.
STOPSIGNAL SIGTERM

# In the place of etcd's image, which also has no entry point and runs as root: `docker build --target etcd`.
FROM program AS etcd
EXPOSE 2379 2380
CMD ["etcd"]

FROM program
# A number, because Kubernetes cannot tell whether a name is root. OpenShift's random users are in the group root.
USER 10001
# Other containers must reach it, and publishing a port is the operator's choice. /secret is for what members know each other by.
ENV BELLWETHER_DEFAULT_DATA_DIR=/data BELLWETHER_DEFAULT_LISTEN=:: PORT=4000
VOLUME /data
EXPOSE 4000
HEALTHCHECK --interval=5s --timeout=3s --start-period=15s CMD ["bellwether", "healthcheck"]
ENTRYPOINT ["bellwether"]
CMD ["serve"]
