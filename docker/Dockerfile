# zkraft images, with one target per service. Build them from the repository root:
#
#   docker build --file docker/Dockerfile --target coordinator --tag zkraft-coordinator:1.0.0-rc.6 .
#   docker build --file docker/Dockerfile --target gateway     --tag zkraft-gateway:1.0.0-rc.6     .
#   docker build --file docker/Dockerfile --target worker      --tag zkraft-worker:1.0.0-rc.6      .
#   docker build --file docker/Dockerfile --target worker-gpu  --tag zkraft-worker-gpu:1.0.0-rc.6  .
#   docker build --file docker/Dockerfile --target backup      --tag zkraft-backup:1.0.0-rc.6      .
#
# The service targets share their large layers and differ in command, ports, health check and Node options. Each can run
# other zkraft commands, for example `docker run zkraft-coordinator:1.0.0-rc.6 admin migrate up`. See docker/README.md.

ARG NODE_IMAGE=node:24.19.0-bookworm-slim
ARG POSTGRES_IMAGE=postgres:18.6-bookworm

# Compile src and bench into dist/src and dist/bench. Development dependencies stay in this stage, and so does the C
# compiler for the native addon, which exists only on amd64.
FROM ${NODE_IMAGE} AS build
RUN if [ "$(dpkg --print-architecture)" = amd64 ]; then \
    apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev; \
  fi
WORKDIR /build
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY tsconfig.json tsconfig.build.json ./
COPY scripts/build.mjs scripts/bundle.mjs scripts/
COPY kernels kernels
COPY bench bench
COPY src src
RUN node scripts/build.mjs \
  && rm -r dist/kernels dist/scripts \
  && if [ "$(dpkg --print-architecture)" = amd64 ]; then test -f dist/src/prover/kernels/binaries/native.node; fi

# Install the production dependencies, without the optional packages: WebGPU and PGlite.
FROM ${NODE_IMAGE} AS packages
WORKDIR /packages
COPY package.json package-lock.json ./
RUN npm ci --omit=dev --omit=optional --ignore-scripts --no-audit --no-fund

# Common base of the service images.
FROM ${NODE_IMAGE} AS runtime
# A numeric user ID lets Kubernetes verify runAsNonRoot. New volumes inherit the owner of these mount points. All other
# files belong to root and are read-only for zkraft.
RUN groupadd --gid 10001 zkraft \
  && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin zkraft \
  && install --directory --owner 10001 --group 10001 --mode 0750 /var/lib/zkp/raft /var/lib/zkp/data
WORKDIR /opt/zkraft
COPY --from=packages /packages/node_modules node_modules
# The optional peers that export spans. They depend on no package outside this directory.
COPY --from=build /build/node_modules/@opentelemetry node_modules/@opentelemetry
COPY --from=build /build/dist dist
COPY circuits circuits
COPY proto proto
COPY systemd systemd
COPY docker/probe.mjs docker/
COPY package.json LICENSE NOTICE ./
ENV ZKRAFT_DATA_DIR=/var/lib/zkp/data
# Limit malloc arenas. One arena per I/O thread would use about 40 MB more memory.
ENV MALLOC_ARENA_MAX=2
LABEL org.opencontainers.image.title="zkraft" \
      org.opencontainers.image.description="A zero-knowledge proving network: gateway, replicated coordinator, workers" \
      org.opencontainers.image.version="1.0.0-rc.6" \
      org.opencontainers.image.licenses="MIT AND GPL-3.0-only" \
      org.opencontainers.image.base.name="docker.io/library/node:24.19.0-bookworm-slim"
USER 10001:10001
STOPSIGNAL SIGTERM
ENTRYPOINT ["node", "dist/src/cli/main.js"]

FROM runtime AS coordinator
# A smaller young generation costs a busy leader more CPU time. A single V8 helper thread reduces CPU contention.
ENV NODE_OPTIONS="--max-semi-space-size=16 --v8-pool-size=1"
EXPOSE 9090 8090 7000
HEALTHCHECK --interval=10s --timeout=30s --start-period=60s --retries=3 \
  CMD ["node", "docker/probe.mjs", "http://127.0.0.1:8090/livez"]
CMD ["coordinator"]

FROM runtime AS gateway
# A small young generation shortens the garbage collection pauses that block requests.
ENV NODE_OPTIONS="--max-semi-space-size=4 --v8-pool-size=1"
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=30s --start-period=30s --retries=3 \
  CMD ["node", "docker/probe.mjs", "http://127.0.0.1:8080/livez"]
CMD ["gateway"]

FROM runtime AS worker
# Google Kubernetes Engine mounts NVIDIA's libraries here, and does not run ldconfig. Both the Vulkan driver and a CUDA
# prover in an image that extends this one need them.
ENV LD_LIBRARY_PATH=/usr/local/nvidia/lib64:/usr/local/nvidia/lib
EXPOSE 9464
# The check competes with the proving threads for the container's CPU, and can take several seconds to start.
HEALTHCHECK --interval=10s --timeout=30s --start-period=30s --retries=3 \
  CMD ["node", "docker/probe.mjs", "http://127.0.0.1:9464/livez"]
CMD ["worker"]

# The webgpu package has a binary for each of five platforms. Keep one.
FROM build AS webgpu
RUN find node_modules/webgpu/dist -mindepth 1 -maxdepth 1 ! -name "linux-$(node --print process.arch)" -exec rm -r {} +

# An experimental worker for a GPU. Mesa has the Vulkan drivers for AMD and Intel, the software adapter lavapipe, and
# the layer that selects one of several identical cards. It comes from the backports, because Dawn rejects Debian 12's
# lavapipe. NVIDIA's container runtime mounts the host's driver, which does not load without libegl1 and libxext6.
# Not every host mounts the file that registers that driver with EGL.
FROM worker AS worker-gpu
USER 0:0
RUN echo 'deb http://deb.debian.org/debian bookworm-backports main' > /etc/apt/sources.list.d/backports.list \
  && apt-get update \
  && apt-get install --yes --no-install-recommends --target-release bookworm-backports \
    libvulkan1 mesa-vulkan-drivers libegl1 libxext6 \
  && mkdir -p /usr/share/glvnd/egl_vendor.d \
  && echo '{"file_format_version":"1.0.0","ICD":{"library_path":"libEGL_nvidia.so.0"}}' \
    > /usr/share/glvnd/egl_vendor.d/10_nvidia.json \
  && rm -r /var/lib/apt/lists/* \
  && apt-get clean
COPY --from=webgpu /build/node_modules/webgpu node_modules/webgpu
USER 10001:10001
ENV ZKRAFT_ZKP_BACKEND=webgpu
# By default, NVIDIA's runtime mounts the libraries for CUDA but not those for Vulkan.
ENV NVIDIA_DRIVER_CAPABILITIES=all
# Drivers keep compiled shaders here.
ENV XDG_CACHE_HOME=/var/lib/zkp/data

# Image for `zkraft admin backup` and `zkraft admin restore`, which need pg_dump and pg_restore at least as new as the server. Both
# base images use the same Debian release, so the copied Node binary finds its shared libraries.
FROM ${POSTGRES_IMAGE} AS backup
RUN install --directory --owner 10001 --group 10001 --mode 0750 /backups
COPY --from=runtime /usr/local/bin/node /usr/local/bin/node
WORKDIR /opt/zkraft
COPY --from=runtime /opt/zkraft .
USER 10001:10001
STOPSIGNAL SIGTERM
ENTRYPOINT ["node", "dist/src/cli/main.js"]
CMD ["admin", "backup", "--help"]
