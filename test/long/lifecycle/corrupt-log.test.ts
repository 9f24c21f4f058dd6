import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

test('a manager with a corrupt WAL reports it and exits, and is then shown as down', async () => {
  await using cluster = new DaemonCluster()
  const [n1, n2] = await cluster.startManagers(3)
  assert.ok(n1 !== undefined && n2 !== undefined)
  await n2.killNode()
  const folder = join(n2.options.dir, 'data/raft/wal')
  const [name] = readdirSync(folder).toSorted()
  assert.ok(name !== undefined, 'there is a WAL segment')
  const bytes = readFileSync(join(folder, name))
  bytes[100] = (bytes[100] ?? 0) ^ 1
  writeFileSync(join(folder, name), bytes)

  n2.start()
  await waitFor('n2 exits', () => !n2.isRunning, 30_000)
  assert.equal(n2.exitCode, 1)
  assert.match(n2.log(), /data directory is damaged/)
  await waitFor('n2 is shown as down', async () => {
    const lines = await ok(n1, 'node', 'ls', '--format', '{{.Hostname}} {{.Status}}')
    return /n2 Down/.test(lines)
  })
})
