#!/usr/bin/env node
// Starts meshctl on the user's own Node. npm only warns of a Node that is too old, so this file checks it.
if (Number.parseInt(process.versions.node) < 26) {
  process.stderr.write(`error: meshctl cannot run on Node ${process.versions.node}\n`)
  process.stderr.write('try: install Node 26 or newer\n')
  process.exit(1)
}

await import('../lib/meshctl-main.js')
