import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Dialer } from '#ingress/upstream/dialer.ts'
import type { DialRequest } from '#ingress/upstream/local-dialer.ts'
import { ServerDialer, type ServerDialerDeps } from '#ingress/upstream/server-dialer.ts'
import { parseAddress } from '#platform/io/loop.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { testLoop } from '#test/support/io/test-loop.ts'
import { TestTasks } from '../test-tasks.ts'

test('a dial avoids a name of the loopback, also after another route has used it', async (t) => {
  const tasks = new TestTasks()
  const loop = testLoop(clock)
  t.after(() => {
    tasks.close()
    loop.stop()
  })
  const { port } = parseAddress(await tasks.echo()) ?? assert.fail()
  const reasons: string[] = []
  const onLookupFailed = (_host: string, reason: string): void => void reasons.push(reason)
  const inner: Dialer = {
    isReachable: () => true,
    dial: () => assert.fail(),
    dialFlow: () => assert.fail(),
  }
  const dialer = new ServerDialer(inner, { loop, clock, onLookupFailed } as ServerDialerDeps)

  const dial = (avoidsLoopback: boolean) =>
    new Promise((resolve) => {
      const endpoint = { server: { host: 'localhost', avoidsLoopback } } as Endpoint
      dialer.dial(endpoint, { targetPort: port, proxyProtocol: 'none' } as DialRequest, {
        onOpen: () => resolve('open'),
        onFailed: () => resolve('failed'),
      })
    })
  assert.equal(await dial(false), 'open')
  assert.equal(await dial(true), 'failed')
  assert.match(reasons.join(), /the host's loopback/)
})
