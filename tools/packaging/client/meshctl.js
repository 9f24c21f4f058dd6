#!/usr/bin/env node
// Starts meshctl on the user's own Node. npm only warns of a Node that is too old, so this file checks it.
const [major, minor] = process.versions.node.split('.').map(Number)
if (major < 24 && !(major === 22 && minor >= 15)) {
  process.stderr.write(`error: meshctl cannot run on Node ${process.versions.node}\n`)
  process.stderr.write('try: install Node 24 or newer, or Node 22 from 22.15 on\n')
  process.exit(1)
}

await import('../lib/client-polyfills.js')
await import('../lib/meshctl-main.js')
