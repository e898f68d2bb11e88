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
      options: --init --shm-size 2g
    env:
      ZKRAFT_GPU_ADAPTERS_REQUIRED: '1'
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: npm run gpu:adapters
      - run: npm run test:traces
      - run: npm run test:long
