import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { peerProcess } from '../../../src/ingress-control/peer-process.ts'

const skip = process.platform !== 'linux' && 'only Linux is asked'

test('the kernel says who listens on a path, and of nobody when none does', { skip }, async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'peer-'))
  t.after(() => rm(folder, { recursive: true, force: true }))
  const path = join(folder, 'sock')
  const server = createServer().listen(path)
  t.after(() => server.close())
  await once(server, 'listening')
  const socket = connect(path)
  assert.equal(peerProcess(socket), process.pid)
  socket.destroy()
  assert.equal(peerProcess(socket), null)
})
