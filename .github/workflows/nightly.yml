name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: node:20-bookworm
      # The default profiles forbid the namespaces that test/package/hosts.long.test.ts creates.
      options: --init --shm-size 2g --security-opt seccomp=unconfined --security-opt apparmor=unconfined
    env:
      ZKRAFT_GPU_ADAPTERS_REQUIRED: '1'
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: apt-get install -y -qq --no-install-recommends iproute2 nftables systemd
      - run: npm run gpu:adapters
      - run: npm run test:traces
      - run: npm run test:long
