name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.group }}
    runs-on: ubuntu-latest
    timeout-minutes: 75
    strategy:
      fail-fast: false
      matrix:
        # The group "containers" needs root on a host with cgroup v1, which hosted runners lack. See test/README.md.
        group:
          [bundlers, circuits, client, commands, coordinator, database, faults, gpu, mutants, package, prover, raft, setup, trees]
    container:
      image: node:20-bookworm
      # The default profiles forbid the namespaces that test/package/hosts.long.test.ts creates.
      options: --init --shm-size 2g --security-opt seccomp=unconfined --security-opt apparmor=unconfined
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - if: matrix.group == 'package'
        run: apt-get install -y -qq --no-install-recommends iproute2 nftables systemd
      - if: matrix.group == 'commands'
        run: apt-get install -y -qq --no-install-recommends firefox-esr webkit2gtk-driver xvfb
      - if: matrix.group == 'gpu'
        run: npm run gpu:adapters
      - if: matrix.group == 'raft'
        run: npm run test:traces
      - run: npm run test:long -- --group ${{ matrix.group }}
        env:
          ZKRAFT_GPU_ADAPTERS_REQUIRED: '1'
