# Runs .ci/run, which holds every check of a change. Each night, it also checks the pinned Node.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 1 * * *'

permissions:
  contents: read

jobs:
  ci:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The script installs Debian's packages, and the tests need root. They create namespaces and
    # cgroups, and start Docker engines, whose data in /tmp cannot be on the container's overlay.
    container: &container
      image: node:20-bookworm
      options: --privileged --init
      volumes:
        - /tmp
    env:
      RUNNER_ARGUMENTS: ''
    steps: &steps
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Provide etcd's Raft cases
        run: test/conformance/etcd-cases.sh fetch
      # Traefik and Compose come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: xargs .ci/run <<<"$RUNNER_ARGUMENTS"
        shell: bash
      - name: Keep the timeline and the logs of the soak test
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ github.job }}-${{ strategy.job-index }}
          path: /tmp/meshd-soak-*
          if-no-files-found: ignore

  # The whole long tier, each night. A failure prints the seed that repeats it.
  long:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    container: *container
    env:
      RUNNER_ARGUMENTS: --long --shard ${{ matrix.shard }}/${{ strategy.job-total }}
    steps: *steps

  # Random actions and faults on a new seed, and the growth of memory; see docs/soak.md.
  soak:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        flags: ['--minutes 90', '--minutes 90 --memory']
    container: *container
    env:
      RUNNER_ARGUMENTS: --long --soak cluster ${{ matrix.flags }}
    steps: *steps

  # Fails once Node has a security release that the packages lack.
  node-security:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: npm run check:node
