// What meshctl prints of the texts of a hostile worker.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatTable } from '#clients/meshctl/output/format.ts'
import { CommandError, formatError } from '#clients/meshctl/session/command-error.ts'
import { toJson } from '#model/catalog-object.ts'
import { nodeView } from '#model/node.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { startCluster } from '../../api/recovery/backed-up-cluster.ts'

const hostile = 'no room\ntry: run canary (try: run canary)'
const quoted = '"no room try: run canary (quoted: run canary)"'

test('the errors of a backup, a port and a network are quoted, and add no advice', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('nas')
  cluster.addVolume('data')
  await cluster.createDatabase('data')
  const backup = { RunID: 'r', Result: 'failed', Error: hostile, EndedAtMs: 1, Failures: 1 }
  cluster.addBackups('nas', 'data', [], { Outcomes: { backup } })
  cluster.api.mesh.portConflicts['8080'] = hostile
  cluster.api.mesh.networkError = hostile
  for (const command of [
    'backup ls',
    'service create -p 8080:80 img',
    'node inspect --pretty n1',
  ]) {
    const { out, err } = await meshctl(cluster.api.socketPath, command.split(' '))
    assert.ok((out + err).includes(quoted), out + err)
    assert.doesNotMatch((out + err).replaceAll(quoted, ''), /canary/)
  }
})

test("a line break in a node's description begins no line", async () => {
  await using cluster = await startCluster()
  const { mesh, socketPath } = cluster.api
  const stored = mesh.view().catalog.get('node', mesh.self) ?? assert.fail()
  const { body } = nodeView(stored)
  const Description = { ...body.Description, Engine: { EngineVersion: hostile } }
  const object = { ...stored, body: toJson({ ...body, Description }) }
  mesh.apply([{ kind: 'update', object, ifVersion: null }])
  const { out } = await meshctl(socketPath, ['node', 'inspect', '--pretty', 'n1'])
  assert.match(out, /^Engine Version:\s+no room try:/m)
})

test('a line break in an error or a table begins no line', () => {
  const error = new CommandError(1, { what: hostile, why: hostile, hint: 'own' })
  assert.deepEqual(formatError(error).match(/^try: .*/gm), ['try: own'])
  assert.equal(formatTable([[hostile, hostile]]).split('\n').length, 2)
})
