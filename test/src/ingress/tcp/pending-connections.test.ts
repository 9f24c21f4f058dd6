import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { EntryFixture } from '../entry-point/entry-fixture.ts'
import { tcpRoute } from '../entry-point/entry-table.ts'
import { testCertificate, testCredentials } from '../entry-point/test-certificate.ts'
import { readAll } from '../test-tasks.ts'

const payloads = { nothing: '', 'a line': 'hello', '3 MB': 'x'.repeat(3_000_000) }

for (const tls of ['none', 'terminate'] as const) {
  test(`a pending connection keeps its bytes and its FIN (TLS: ${tls})`, async (t) => {
    const edge = await EntryFixture.open(t)
    edge.setCredentials(testCredentials(testCertificate('site', 'db.test')))
    const counting = await edge.tasks.serve((socket) => {
      void readAll(socket).then(
        ({ length }) => socket.end(String(length)),
        () => {},
      )
    })
    const spec = { tcp: [tcpRoute('*', tls, 'task')], tasks: { task: counting } }
    await edge.route({ ...spec, upstream: { readiness: { state: 'ready' } } })
    const readiness = { state: 'starting', generation: 0 } as const
    await edge.route({ ...spec, upstream: { readiness, endpoints: [] } })

    const answers: Promise<Buffer>[] = []
    for (const payload of Object.values(payloads)) {
      const client = tls === 'none' ? edge.plain() : await edge.tls('db.test')
      answers.push(readAll(client))
      client.end(payload)
    }
    await eventually(() => {
      edge.node.worker.reportCounters()
      const report = edge.node.messages.findLast((message) => message.kind === 'counters')
      assert.ok((report?.counts.pending?.[0]?.open ?? 0) >= answers.length)
    })

    await edge.route({ ...spec, upstream: { readiness: { state: 'ready' } } })
    assert.deepEqual(
      (await Promise.all(answers)).map(Number),
      Object.values(payloads).map(({ length }) => length),
    )
  })
}
