# In the root of a checkout: docker build --file hosts/etcd/server/examples/Dockerfile --tag lessor-server .
FROM rust:1-bookworm AS build
WORKDIR /lessor
COPY . .
RUN cargo build --locked --release --package lessor-server --package lessor-raft-cli

FROM debian:bookworm-slim
COPY --from=build /lessor/target/release/lessor-server /lessor/target/release/lessor-raft /usr/local/bin/
RUN install --directory --owner 10001 --group 10001 /var/lib/lessor
USER 10001:10001
WORKDIR /var/lib/lessor
ENTRYPOINT ["lessor-server"]
