name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  tests:
    name: ${{ matrix.tier }} ${{ matrix.shard }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        tier: [release, nightly]
        shard: [1/5, 2/5, 3/5, 4/5, 5/5]
    container:
      image: node:20-bookworm
      # The default profiles forbid the namespaces that test/package/hosts.release.test.ts creates.
      options: --init --shm-size 2g --security-opt seccomp=unconfined --security-opt apparmor=unconfined
    steps:
      # test/compatibility builds the releases from the history.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: apt-get install -y -qq --no-install-recommends firefox-esr iproute2 nftables nginx systemd webkit2gtk-driver xvfb
      - run: npm run gpu:adapters
      - run: micromamba create -q -y -p "$PWD/.cache/node24" --override-channels -c conda-forge nodejs=24
      # The tests of the containers need root on a host with cgroup v1, which hosted runners lack.
      - run: ZKRAFT_TEST_NODES="$PWD/.cache/node24/bin/node" npm run test:${{ matrix.tier }} -- --shard ${{ matrix.shard }} --exclude test/docker/ --no-skip --seed $(((SEED - 1) % 1000000000 + 1))
        env:
          # Repeating a failed job keeps its seed, so that new cases cannot hide the failure.
          SEED: ${{ matrix.tier == 'nightly' && github.run_id || 1 }}
          ZKRAFT_GPU_ADAPTERS_REQUIRED: '1'
