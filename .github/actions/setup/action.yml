name: Set up
description: Installs the system tools that the tests use, restores their fixtures and downloads etcd's Raft traces.
runs:
  using: composite
  steps:
    - name: Install system tools
      shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends chromium pgbouncer procps strace
    # Each fixture is named after its own inputs, so the fixtures of any earlier commit are safe to restore.
    - uses: actions/cache@v4
      with:
        path: .cache/fixtures
        key: fixtures-${{ github.job }}-${{ strategy.job-index }}-${{ github.sha }}
        restore-keys: fixtures-${{ github.job }}-${{ strategy.job-index }}-
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - name: Install SeaweedFS
      shell: bash
      run: micromamba create -q -y -p "$PWD/.cache/seaweedfs" --override-channels -c conda-forge seaweedfs=4.18
    - name: Install Helm
      shell: bash
      run: micromamba create -q -y -p "$PWD/.cache/kubernetes" --override-channels -c conda-forge kubernetes-helm=4.2
    - name: Download etcd's Raft traces
      shell: bash
      env:
        COMMIT: cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
      run: |
        traces="$RUNNER_TEMP/etcd-raft"
        git init --quiet "$traces"
        git -C "$traces" fetch --quiet --depth 1 https://github.com/etcd-io/raft "$COMMIT"
        git -C "$traces" checkout FETCH_HEAD -- testdata quorum/testdata confchange/testdata
        echo "RAFT_TESTDATA_DIR=$traces" >> "$GITHUB_ENV"
