# Publishes the version of a tag. docs/dev/releasing.md lists the variables and secrets that it needs.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

# Each release adds to the folder that the previous release has left.
concurrency: release

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    # The tarballs include this system's libatomic.
    container: node:22-bookworm
    defaults:
      run:
        shell: bash
    env:
      RELEASE_URL: ${{ vars.RELEASE_URL }}
      RELEASE_MAINTAINER: ${{ vars.RELEASE_MAINTAINER }}
      RELEASE_FINGERPRINT: ${{ vars.RELEASE_FINGERPRINT }}
      RELEASE_TARGET: ${{ vars.RELEASE_TARGET }}
      RSYNC_RSH: ssh -i /tmp/ssh-key -o UserKnownHostsFile=/tmp/known-hosts -o BatchMode=yes
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag names the version of package.json
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - name: Install the tools
        run: |
          apt-get update -qq
          apt-get install -y -qq apt-utils gpg gpg-agent gpgv patchelf libatomic1 libatomic1-arm64-cross rsync
          bin/install
      - name: Provide the keys
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
          SSH_KEY: ${{ secrets.RELEASE_SSH_KEY }}
          KNOWN_HOSTS: ${{ vars.RELEASE_KNOWN_HOSTS }}
        run: |
          umask 077
          gpg --batch --import <<<"${SIGNING_KEY:?}"
          echo "${SSH_KEY:?}" >/tmp/ssh-key
          echo "${KNOWN_HOSTS:?}" >/tmp/known-hosts
      - name: Fetch the earlier releases
        run: rsync --recursive --times "${RELEASE_TARGET:?}/" /tmp/published/
      - name: Add this release
        run: npm run release -- --url "$RELEASE_URL" --maintainer "$RELEASE_MAINTAINER" --key "$RELEASE_FINGERPRINT" --out /tmp/published
      - name: Publish the folder, with the signed indexes and the install script last
        run: |
          rsync --recursive --times --delay-updates --exclude InRelease --exclude /install.sh /tmp/published/ "$RELEASE_TARGET/"
          rsync --recursive --times --delay-updates --delete-after /tmp/published/ "$RELEASE_TARGET/"
