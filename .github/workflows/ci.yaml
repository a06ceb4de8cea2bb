# Runs .ci/run for every pull request, for main, and before a release.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        part: [quick, slow, e2e]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12 # hack/setup/chart-tools.sh takes promtool from this release of Debian.
      options: --init # Without an init process, the servers that tests stop remain as zombies.
    steps:
      - name: Install the system packages
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends \
            bzip2 ca-certificates curl gcc git libc6-dev make openssl procps
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The upgrade tests check out earlier releases.
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: hack/controlplane/karpenter/1.16/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python
        run: |
          micromamba create --yes --prefix /opt/python --override-channels --channel conda-forge python=3.15 pip
          echo /opt/python/bin >>"$GITHUB_PATH"
      - name: Keep the control plane and the tools between runs
        uses: actions/cache@v4
        with:
          path: ~/.cache/unmoor
          key: tools-${{ hashFiles('hack/controlplane/**', 'hack/setup/chart-tools.sh') }}
      - run: .ci/run ${{ matrix.part }}
