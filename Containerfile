# Builds an image with druid and one etcd version. It contains the same files as `cargo xtask image --archives`:
#
#   podman build --timestamp 0 --build-arg ETCD=3.5.37 --tag druid:etcd-3.5.37 .
#   docker build --file Containerfile --build-arg ETCD=3.5.37 --tag druid:etcd-3.5.37 .
#
# etcd's release archives are read from archives/, or downloaded from GitHub if missing.
# For a version that charts/druid/files/etcd-versions.txt does not list, also pass the SHA-256 of its archive:
# --build-arg ETCD_SHA256=DIGEST.

# This stage takes no arguments and copies only the sources, so the images of all etcd versions share it from the cache.
FROM docker.io/library/rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS compile
# The base image provides glibc, the C compiler and rustup. Its own Rust version is too old for druid.
ENV RUSTUP_TOOLCHAIN=1.100.1
RUN rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
WORKDIR /druid
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY crates crates
COPY dev dev
COPY druid druid
# Removing target/ keeps gigabytes out of the cache.
RUN cargo xtask image --compile-only && mv target/release/druid target/debug/xtask /usr/local/bin && rm -r target

# This stage does not run cargo, so it cannot compile again.
FROM compile AS build
ARG ETCD=3.5.37
ARG ETCD_SHA256=
COPY charts/druid/files/etcd-versions.txt charts/druid/files/
# archives/ is optional, and COPY fails for a missing source.
COPY . /context
RUN xtask image --druid /usr/local/bin/druid --etcd "$ETCD" ${ETCD_SHA256:+--sha256 "$ETCD_SHA256"} \
    --archives /context/archives --files /image

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/local/bin
ENV HOME=/home/nonroot
WORKDIR /home/nonroot
ENTRYPOINT ["druid"]
