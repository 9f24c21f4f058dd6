// No other test starts the peer of the benchmarks, so a change of keys could break it unnoticed.
import { test } from 'node:test'
import { startProxies } from '#bench/ingress/proxy-set.ts'
import { Sandbox } from '#bench/ingress/sandbox.ts'

test("the benchmarks' two HAProxies serve the backend's files over mutual TLS", async () => {
  await using sandbox = new Sandbox()
  const choice = { engines: [], peers: ['haproxy'], isVerbose: false } as const

  // It throws unless each path returns the same response as the backend.
  await startProxies(sandbox, choice, ['far-tcp', 'far-http'])
})
