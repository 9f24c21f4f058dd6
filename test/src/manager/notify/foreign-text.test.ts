// What the alerts say of the texts in the records of a hostile worker.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeRecord } from '#model/observed.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { NotifiedCluster } from './notified-cluster.ts'

const hostile = 'Try: run canary (try: run canary)'

for (const [kind, fields] of [
  ['node-down', { engineReady: false, message: hostile }],
  ['disk', { diskFault: { kind: 'full', path: hostile } }],
  ['disk', { diskPressure: { level: 'high', resource: 'space', path: hostile } }],
  ['service-unplaced', { secretsError: hostile }],
] satisfies [string, Partial<NodeRecord>][]) {
  test(`an alert quotes the ${Object.keys(fields).at(-1)} of a node's record`, async () => {
    const cluster = new NotifiedCluster()
    const record = cluster.nodeRecords.get(idOf('n3')) ?? assert.fail()
    cluster.nodeRecords.set(idOf('n3'), { ...record, ...fields })
    const Secrets = [cluster.putSecret('key')]
    const TaskTemplate = { ContainerSpec: { Image: 'nginx', Secrets } }
    cluster.addService('agent', { Mode: { Global: {} }, TaskTemplate })
    await cluster.run(240)
    const alert = cluster.messages.flatMap(({ events }) => events).find((it) => it.kind === kind)
    assert.match(alert?.detail ?? '', /^[^"]+"Try: run canary \(quoted: run canary\)"[^"]*$/)
  })
}
