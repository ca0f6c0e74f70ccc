# Builds an image with druid and one etcd version. It contains the same files as `cargo xtask image --archives`:
#
#   podman build --timestamp 0 --build-arg ETCD=3.5.27 --tag druid:etcd-3.5.27 .
#   podman build --timestamp 0 --build-arg ETCD=3.4.34 --tag druid:etcd-3.4.34 .
#
# etcd's release archives are read from archives/, or downloaded from GitHub if missing.
# For any other etcd version, also pass the SHA-256 of its archive: --build-arg ETCD_SHA256=DIGEST.

FROM docker.io/library/rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS build
ARG ETCD=3.5.27
ARG ETCD_SHA256=
# Use the base image's toolchain instead of downloading a newer one.
ENV RUSTUP_TOOLCHAIN=1.95.0
WORKDIR /druid
COPY . .
RUN cargo xtask image --etcd "$ETCD" ${ETCD_SHA256:+--sha256 "$ETCD_SHA256"} --archives archives --files /image

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/local/bin
ENV HOME=/home/nonroot
WORKDIR /home/nonroot
ENTRYPOINT ["druid"]
