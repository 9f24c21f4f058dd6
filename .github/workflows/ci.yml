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
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    # The script installs Debian's packages, and the tests need root. They create namespaces and
    # cgroups, and start Docker engines, whose data in /tmp cannot be on the container's overlay.
    container: &container
      image: node:20-bookworm
      options: --privileged --init
      volumes:
        - /tmp
    env:
      RUNNER_ARGUMENTS: --shard ${{ matrix.shard }}/${{ strategy.job-total }}
    steps: &steps
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The long tier builds the previous release from the history.
          fetch-depth: 0
      # The container's root does not own the checkout.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Traefik, Compose and the newest docker CLI come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/nest-cgroups && xargs .ci/run --record-passed /tmp/passed.json <<<"$RUNNER_ARGUMENTS"
        shell: bash
      - uses: actions/upload-artifact@v4
        with:
          name: passed-${{ github.job }}-${{ strategy.job-index }}
          path: /tmp/passed.json
          overwrite: true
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

  # No shard has the tests of all promises, so this job joins their results. Require it for a merge.
  promises:
    needs: [ci, long]
    # GitHub counts a skipped job as passed.
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    env:
      TIER: ${{ github.event_name == 'schedule' && 'long' || 'ci' }}
    steps:
      - name: Fail unless all shards have passed
        if: needs.ci.result != 'success' && needs.long.result != 'success'
        run: exit 1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: passed-${{ env.TIER }}-*
          path: /tmp/shards
      - run: bin/install && bin/node test/runner/check-promises.ts "$TIER" /tmp/shards/*/passed.json

  # Random actions and faults on a new seed, and the growth of memory; see docs/dev/soak.md.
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
