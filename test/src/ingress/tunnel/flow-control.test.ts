import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  maxWindowBytes,
  ReceiveWindow,
  WindowPool,
} from '../../../../src/ingress/tunnel/flow-control.ts'

/** The windows of so many streams, each as long as it was promised when its stream began. */
function promised(tunnels: readonly WindowPool[], streams: number): number[] {
  return Array.from({ length: streams }, (_, at) => {
    const tunnel = tunnels[at % tunnels.length]
    tunnel?.addStream()
    return tunnel?.windowBytes ?? 0
  })
}

const sum = (numbers: readonly number[]): number => numbers.reduce((all, each) => all + each, 0)

test('a few streams have the longest windows, many have less, and none has nothing', () => {
  const windows = promised([WindowPool.forWorker().forTunnel()], 4096)
  assert.deepEqual(new Set(windows.slice(0, 6)), new Set([maxWindowBytes]))
  assert.ok(windows.every((bytes, at) => bytes > 0 && bytes <= (windows[at - 1] ?? bytes)))
  assert.ok(sum(windows) < 50_000_000, String(sum(windows)))
})

test('all tunnels of a worker together are bounded, too', () => {
  const worker = WindowPool.forWorker()
  const tunnels = Array.from({ length: 100 }, () => worker.forTunnel())
  const windows = promised(tunnels, 40_000)
  assert.ok(sum(windows) < 130_000_000, String(sum(windows)))
  assert.ok(Math.min(...windows) > 0)
})

test('streams that end give the others room', () => {
  const tunnel = WindowPool.forWorker().forTunnel()
  promised([tunnel], 1000)
  assert.ok(tunnel.windowBytes < 10_000)
  for (let at = 0; at < 995; at++) tunnel.removeStream()
  assert.equal(tunnel.windowBytes, maxWindowBytes)
})

test('credit comes back as bytes leave, in bulk, and never while they lie here', () => {
  const window = new ReceiveWindow()
  assert.equal(window.receive(1), false)
  assert.equal(window.grant(1000), 1000)
  assert.equal(window.receive(900), true)
  assert.equal(window.grant(1000), 0)
  window.free(100)
  assert.equal(window.grant(1000), 0, 'not worth a frame')
  window.free(800)
  assert.equal(window.grant(1000), 900)
  assert.equal(window.receive(1001), false)
})

test('a window that became smaller gives nothing until what is too much has left', () => {
  const window = new ReceiveWindow()
  window.grant(1000)
  window.receive(1000)
  window.free(700)
  assert.equal(window.grant(100), 0)
  window.free(300)
  assert.equal(window.grant(100), 100)
})
