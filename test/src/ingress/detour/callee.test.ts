import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { Callee, maxDaemonCalls } from '#ingress/detour/callee.ts'
import { createToken } from '#ingress/detour/signal.ts'
import type { Loop } from '#platform/io/loop.ts'

test('the callers through a relay cannot crowd out its own call-backs', () => {
  let dials = 0
  const callee = new Callee({ connect: () => ++dials } as unknown as Loop, { dialBack() {} })
  const address = { host: '127.0.0.1', port: 1 }
  const countTaken = (caller: string): number => {
    const before = dials
    const parties = { node: nodeId(caller), relay: nodeId('relay'), port: 'control' } as const
    for (let at = 0; at < 2 * maxDaemonCalls.control; at++) {
      callee.dialBack({ ...parties, affinity: 0, token: createToken() }, address, address)
    }
    return dials - before
  }
  assert.deepEqual(['a', 'b', 'c', 'relay'].map(countTaken), [384, 192, 0, 384])
})
