# The image of `paxos-etcd`, `paxos-node` and `paxos-kv`: see docs/operate/etcd-image.md.
# `packaging/image` decides what it contains. This file builds with and without BuildKit.
ARG BUILDER=rust:1.100-bookworm

FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
# Cargo's profile. `dev` is checked too, and builds much sooner, but its nodes are slower.
ARG PROFILE=release
# Without target/, the build cache is some GB smaller.
RUN python3 packaging/image --profile "$PROFILE" --directory /image && rm -rf target

FROM scratch
COPY --from=build /image/ /
ENV PATH=/usr/local/bin PAXOS_IMAGE_WORKDIR=/var/lib/etcd
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
