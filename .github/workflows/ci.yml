name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    container:
      # The software GPU adapters require Debian 12. The init process reaps the orphans of kill tests.
      image: node:20-bookworm
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          # The protobuf compatibility check needs the release tags.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: bash .ci/run
