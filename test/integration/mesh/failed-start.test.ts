import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes } from '#test/mesh/node/real-nodes.ts'

/** Flips a bit in the first WAL record. Returns a function that restores it. */
function damageLog(nodes: RealNodes, number: number): () => void {
  const folder = join(nodes.dir, String(number), 'raft/wal')
  const [name] = readdirSync(folder).toSorted()
  assert.ok(name !== undefined, 'there is a log')
  const path = join(folder, name)
  const intact = readFileSync(path)
  const damaged = Buffer.from(intact)
  damaged[100] = (damaged[100] ?? 0) ^ 1
  writeFileSync(path, damaged)
  return () => writeFileSync(path, intact)
}

const socketsOpen = (): number =>
  process.getActiveResourcesInfo().filter((kind) => /^(UDP|TCP)/.test(kind)).length

// A leaked socket would hold its port, respond for the node, and keep the process alive.
test('a failed start closes every socket that it opened', async () => {
  await using nodes = new RealNodes()
  await nodes.bootstrap()
  await nodes.get(1).stop()
  await waitFor('all sockets are closed', () => socketsOpen() === 0)

  const repair = damageLog(nodes, 1)
  await assert.rejects(nodes.start(1), /storage\/corrupt/)
  await waitFor('all sockets are closed after a corrupt log', () => socketsOpen() === 0)
  repair()

  const other = createServer().listen(7946, nodes.hostOf(1))
  await assert.rejects(nodes.start(1), /transport\/cannot-listen/)
  await new Promise((resolve) => other.close(resolve))
  await waitFor('all sockets are closed after a port conflict', () => socketsOpen() === 0)

  await nodes.start(1)
})
