version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    groups:
      # Both architectures ship the same Node. docs/dev/releasing.md has the steps for an update.
      node:
        patterns: ['node-linux-*', '@types/node']
      # These packages share their interfaces, so they move together.
      libp2p:
        patterns: ['libp2p', '@libp2p/*', '@multiformats/*']
      development:
        dependency-type: development
    # `node:ffi` is experimental, so a new major version of Node needs a person.
    ignore:
      - dependency-name: 'node-linux-*'
        update-types: ['version-update:semver-major']
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']

  - package-ecosystem: npm
    directory: /tools/publishing/site
    schedule:
      interval: monthly

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
