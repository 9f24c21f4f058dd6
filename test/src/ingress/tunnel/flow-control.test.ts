import assert from 'node:assert/strict'
import { test } from 'node:test'
import { maxWindowBytes, ReceiveWindow, WindowPool } from '#ingress/tunnel/flow-control.ts'

/** Opens streams on the tunnels in rotation, and returns the window that each got at its start. */
function openStreams(tunnels: readonly WindowPool[], streams: number): number[] {
  return Array.from({ length: streams }, (_, at) => {
    const tunnel = tunnels[at % tunnels.length]
    tunnel?.addStream()
    return tunnel?.windowBytes ?? 0
  })
}

const sum = (numbers: readonly number[]): number =>
  numbers.reduce((total, value) => total + value, 0)

test('gives the first streams the full window and later ones less, but never zero', () => {
  const windows = openStreams([WindowPool.forWorker().forTunnel()], 4096)
  assert.deepEqual(new Set(windows.slice(0, 6)), new Set([maxWindowBytes]))
  assert.ok(windows.every((bytes, at) => bytes > 0 && bytes <= (windows[at - 1] ?? bytes)))
  assert.ok(sum(windows) < 50_000_000, String(sum(windows)))
})

test('bounds the sum of the windows over all tunnels of a worker', () => {
  const worker = WindowPool.forWorker()
  const tunnels = Array.from({ length: 100 }, () => worker.forTunnel())
  const windows = openStreams(tunnels, 40_000)
  assert.ok(sum(windows) < 130_000_000, String(sum(windows)))
  assert.ok(Math.min(...windows) > 0)
})

test('grows the window again when streams close', () => {
  const tunnel = WindowPool.forWorker().forTunnel()
  openStreams([tunnel], 1000)
  assert.ok(tunnel.windowBytes < 10_000)
  for (let at = 0; at < 995; at++) tunnel.removeStream()
  assert.equal(tunnel.windowBytes, maxWindowBytes)
})

test('grants credit only for freed bytes, and only in large steps', () => {
  const window = new ReceiveWindow()
  assert.equal(window.receive(1), false)
  assert.equal(window.grant(1000), 1000)
  assert.equal(window.receive(900), true)
  assert.equal(window.grant(1000), 0)
  window.free(100)
  assert.equal(window.grant(1000), 0, 'too little for a CREDIT frame')
  window.free(800)
  assert.equal(window.grant(1000), 900)
  assert.equal(window.receive(1001), false)
})

test('grants nothing after the window shrinks until the excess is freed', () => {
  const window = new ReceiveWindow()
  window.grant(1000)
  window.receive(1000)
  window.free(700)
  assert.equal(window.grant(100), 0)
  window.free(300)
  assert.equal(window.grant(100), 100)
})
