# Builds a minimal image that contains only the server, the CLI, their shared libraries and the public CAs:
# docker build -f deploy/container/Dockerfile -t sojourn .
# Add `--target dev` for the development image, which runs a single node without any configuration.
FROM rust:1-bookworm AS files
WORKDIR /source
COPY . .
# Git reads the commit only from a repository that has this directory.
RUN mkdir -p .git/objects && cargo build --profile dist --locked -p sojourn_cli -p sojourn_node \
    && deploy/container/files target/dist /

# deploy/container/build replaces the stage above with prebuilt binaries.
FROM scratch AS base
COPY --from=files /image /
COPY --from=files --chown=65532:65532 /data /var/lib
USER 65532:65532
WORKDIR /var/lib/sojourn
VOLUME /var/lib/sojourn
# The HTTP port, 7301, is not listed, so that `docker run --publish-all` opens no new port after an upgrade.
EXPOSE 6379 7001 7081

# Development mode is a separate image, so a production container can never fall back to it.
FROM base AS dev
ENV SOJOURN_DATA=/var/lib/sojourn/dev
HEALTHCHECK --interval=2s --timeout=5s --start-period=2m \
  CMD ["/usr/bin/sojournd", "--config", "/var/lib/sojourn/dev/config/eu-1.toml", "--health"]
ENTRYPOINT ["/usr/bin/sojourn", "up", "--standalone", "--all-interfaces", "--redis-port", "6379", "--operations-port", "7081"]

FROM base AS production
HEALTHCHECK --interval=10s --timeout=5s --start-period=2m \
  CMD ["/usr/bin/sojournd", "--config", "/etc/sojourn/sojournd.toml", "--health"]
ENTRYPOINT ["/usr/bin/sojournd", "--config", "/etc/sojourn/sojournd.toml"]
