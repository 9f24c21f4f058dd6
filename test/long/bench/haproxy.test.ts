// No other test starts the peer of the benchmarks, so a change of keys could break it unnoticed.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { startProxies } from '#bench/ingress/proxy-set.ts'
import { Sandbox } from '#bench/ingress/sandbox.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'

test("the benchmarks' two HAProxies serve the backend's files over mutual TLS", async () => {
  const unpack = inRunnerNetwork(join(productRoot, 'bench/unpack-peers.sh'))
  const { code, stderr } = await runProgram('env', unpack, { timeoutMs: 300_000 })
  assert.equal(code, 0, stderr)

  await using sandbox = new Sandbox()
  const choice = { engines: [], peers: ['haproxy'], isVerbose: false } as const

  // It throws unless each path returns the same response as the backend.
  await startProxies(sandbox, choice, ['far-tcp', 'far-http'])
})
