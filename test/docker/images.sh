#!/bin/bash
# Builds the given targets of docker/Dockerfile; see images.ts.
set -euo pipefail
export BUILDAH_ISOLATION=chroot
# Test files may build at the same time.
exec 9>/run/images/build.lock
flock 9

digest() { find "$@" -type f -print0 | sort --zero-terminated | xargs --null sha256sum | sha256sum; }
# Usage: unless_built NAME INPUTS COMMAND...
unless_built() {
  local stamp=/run/images/$1.inputs
  if [[ -f $stamp && $(<"$stamp") == "$2" ]]; then return; fi
  rm -f "$stamp"
  "${@:3}"
  echo "$2" >"$stamp"
}
# The OCI format would drop HEALTHCHECK.
build() {
  podman build --format docker --file docker/Dockerfile --target "$1" --tag "docker.io/library/zkraft-$1:$VERSION" "${@:2}" .
}

bases="$(digest test/docker/bases) ${ZKRAFT_TEST_BASE_IMAGES-} $NODE_IMAGE $POSTGRES_IMAGE"
unless_built bases "$bases" bash "$PWD/test/docker/bases/build.sh" "$NODE_IMAGE" "$POSTGRES_IMAGE"

# Podman walks even the ignored directories at every COPY, so hide the large ones from it.
for path in .cache node_modules; do mount -t tmpfs tmpfs $path; done
# It also reads every copied file again for each target, unless their common stage is given as an image.
inputs="$bases $(digest docker/Dockerfile .dockerignore $(sed -n 's/^!//p' .dockerignore))"
unless_built runtime "$inputs" build runtime
for target; do
  unless_built "$target" "$inputs" build "$target" --build-context "runtime=container-image://docker.io/library/zkraft-runtime:$VERSION"
done
podman image prune --force --filter until=48h
