#!/bin/bash
# Builds stand-ins for the official base images, from Debian's and conda-forge's packages.
#
#   build.sh NODE_TAG POSTGRES_TAG
set -euo pipefail
mkdir "$HOME/context"
cd "$HOME/context"
bases=$(dirname "$0")
export MAMBA_ROOT_PREFIX=$HOME/mamba
conda() { micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$PWD/$1" --relocate-prefix "$2" "$3"; }
build() { podman build --quiet --format docker --file "$bases/Dockerfile" --target "$1" --tag "$2" .; }

cp "$bases/postgres-entrypoint.sh" "$(command -v catatonit)" .
build pause localhost/pause:1
if [[ ${ZKRAFT_TEST_BASE_IMAGES-} == official ]]; then exec podman pull "$@"; fi

mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/'{doc,locale,man}'/*' bookworm debian.tar \
  'deb http://deb.debian.org/debian bookworm main'
conda node /usr/local nodejs=24
conda postgresql /opt/postgresql postgresql=18
rm -rf {node,postgresql}/{include,share/doc,share/man,lib/*.a}
if [[ -f ${NODE_EXTRA_CA_CERTS-} ]]; then
  install -D --mode 644 "$NODE_EXTRA_CA_CERTS" node/etc/npm-ca.crt
  echo cafile=/usr/local/etc/npm-ca.crt >>node/etc/npmrc
fi
build node "$1"
build postgres "$2"
