name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    name: ${{ matrix.checks }} (Node ${{ matrix.node }}, PostgreSQL ${{ matrix.postgres }})
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        checks: [lint fast demo, integration, e2e]
        node: [20, 24]
        # The oldest supported version of each, with the version of the other that the images have.
        include:
          - { node: 20, postgres: 18 }
          - { node: 24, postgres: 14 }
    container:
      # The software GPU adapters require Debian 12. The init process reaps the orphans of kill tests.
      image: node:${{ matrix.node }}-bookworm
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - name: Install PostgreSQL
        run: |
          micromamba create -q -y -p /opt/postgresql --override-channels -c conda-forge postgresql=${{ matrix.postgres }}
          # The link takes the place of the download of `npm run postgres`. PATH is for the tests of the installed package.
          ln -s /opt/postgresql .cache/postgresql
          echo /opt/postgresql/bin >> "$GITHUB_PATH"
      - run: bash .ci/run ${{ matrix.checks }}

  # Many tests of the slower tiers need Linux's /proc or its loopback addresses, and the GPU adapters need Debian 12.
  platforms:
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Linux arm64
            runner: ubuntu-24.04-arm
            postgres: sudo apt-get update && sudo apt-get install --yes postgresql
          - name: macOS arm64
            runner: macos-15
            postgres: brew install postgresql@18
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 24
      - run: ${{ matrix.postgres }}
      - run: npm test -- --database server
      - run: npm run demo
