import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { waitFor } from '../../support/eventually.ts'
import { RealNodes } from '../../mesh/node/real-nodes.ts'

/** Changes one byte in the first record of the log; what it returns puts it back. */
function damageLog(nodes: RealNodes, number: number): () => void {
  const folder = join(nodes.dir, String(number), 'raft/wal')
  const [name] = readdirSync(folder).toSorted()
  assert.ok(name !== undefined, 'there is a log')
  const path = join(folder, name)
  const whole = readFileSync(path)
  const damaged = Buffer.from(whole)
  damaged[100] = (damaged[100] ?? 0) ^ 1
  writeFileSync(path, damaged)
  return () => writeFileSync(path, whole)
}

const socketsOpen = (): number =>
  process.getActiveResourcesInfo().filter((kind) => /^(UDP|TCP)/.test(kind)).length

// Whatever stayed open would hold the ports, answer for the node, and keep its process alive.
test('a start that fails closes all that it opened', async () => {
  await using nodes = new RealNodes()
  await nodes.found()
  await nodes.get(1).stop()
  await waitFor('nothing is open', () => socketsOpen() === 0)

  const repair = damageLog(nodes, 1)
  await assert.rejects(nodes.start(1), /storage\/corrupt/)
  await waitFor('its log is damaged: nothing stays open', () => socketsOpen() === 0)
  repair()

  const other = createServer().listen(7946, nodes.hostOf(1))
  await assert.rejects(nodes.start(1), /transport\/cannot-listen/)
  await new Promise((resolve) => other.close(resolve))
  await waitFor('its port is taken: nothing stays open', () => socketsOpen() === 0)

  await nodes.start(1)
})
