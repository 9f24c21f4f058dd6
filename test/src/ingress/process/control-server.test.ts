import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { encodeFrame, encodeJson } from '#mesh/wire/frames.ts'
import { ControlServer } from '#ingress/process/control-server.ts'
import { eventually } from '#test/support/eventually.ts'

test('delivers no message before listen has resolved', async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'control-'))
  t.after(() => rm(folder, { recursive: true, force: true }))
  for (let round = 0; round < 20; round++) {
    const path = join(folder, String(round))
    const order: string[] = []
    const control = new ControlServer(silentLog, {
      onMessage: ({ kind }) => order.push(kind),
      onDisconnect: () => {},
    })
    const listening = control.listen(path).then(() => order.push('listening'))
    // The socket exists synchronously, so a waiting daemon can connect at this very moment.
    const socket = connect(path)
    socket.on('error', () => {})
    t.after(() => {
      socket.destroy()
      control.stopListening()
    })
    socket.write(encodeFrame(encodeJson({ kind: 'hello', version: '1' })))
    await listening
    await eventually(() => assert.equal(order.length, 2))
    assert.deepEqual(order, ['listening', 'hello'])
  }
})
