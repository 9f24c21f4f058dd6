import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PortReadiness } from '#node/task/port-readiness.ts'

const dataPorts = Array.from({ length: 10 }, (_, at) => 10_000 + at)

/** Probes one batch, of which the ports in `listening` accept. */
function probe(ports: PortReadiness, ...listening: number[]): void {
  const { batch } = ports
  const accepts = (port: number): boolean => listening.includes(port)
  ports.record(
    batch.filter(accepts),
    batch.filter((port) => !accepts(port)),
  )
}

test('a port of a closed range counts as open only if it accepts twice in a row', () => {
  const ports = new PortReadiness([21, ...dataPorts], [])
  probe(ports, 21)
  probe(ports, 10_003, 10_009)
  assert.equal(ports.closedPorts, '10000-10009')
  probe(ports, 10_009)
  probe(ports, 10_003)
  assert.equal(ports.closedPorts, '10000-10008')
})

test('stops probing a closed range, and keeps probing single ports', () => {
  const ports = new PortReadiness([21, 9090, 9091, ...dataPorts], [])
  probe(ports, 21)
  ports.stopProbingRanges()
  assert.deepEqual(ports.batch, [9090, 9091])
  probe(ports, 9090, 9091)
  assert.deepEqual([ports.hasPortToProbe, ports.closedPorts], [false, '10000-10009'])
})

test('keeps probing a range while no port is open', () => {
  const ports = new PortReadiness(dataPorts, [])
  probe(ports)
  ports.stopProbingRanges()
  assert.deepEqual(ports.batch, dataPorts)
})

test('the warning says where the task listens instead', () => {
  for (const closed of [[8080], [8080, 9000]]) {
    const ports = new PortReadiness(closed, [])
    ports.listeners = ['80', '8080', '[::1]:9000']
    assert.deepEqual(ports.otherListeners, ['80', '[::1]:9000'])
    assert.match(ports.warning, /; it listens on 80, \[::1\]:9000$/)
  }
})

/** Records a listing at `atMs`. `sockets` has the inode of each listening port. */
function list(
  ports: PortReadiness,
  atMs: number,
  sockets: Record<number, number>,
  hasClients = true,
): string {
  const openPorts = new Map(Object.entries(sockets).map(([port, inode]) => [Number(port), inode]))
  ports.recordListing({ openPorts, hasClients }, [], atMs)
  return ports.closedPorts
}

test('a port that is opened for one client after another stays closed', () => {
  const ports = new PortReadiness([21, 30_100], [])
  assert.equal(list(ports, 0, { 21: 1 }, false), '30100')
  assert.equal(list(ports, 35_000, { 21: 1, 30_100: 2 }), '30100')
  assert.equal(list(ports, 60_000, { 21: 1, 30_100: 2 }), '30100')
  assert.equal(list(ports, 80_000, { 21: 1, 30_100: 3 }), '30100')
})

test('a port that listened at the first listing is closed again when its client has come', () => {
  const ports = new PortReadiness([21, 30_100], [])
  assert.equal(list(ports, 0, { 21: 1, 30_100: 2 }), '')
  assert.equal(list(ports, 100, { 21: 1 }), '30100')
})

test('a second port of a slow server opens, and the listings end', () => {
  const ports = new PortReadiness([80, 81, 82, 83], [83])
  list(ports, 0, { 80: 1 }, false)
  assert.equal(list(ports, 1000, { 80: 1, 81: 2 }, false), '82-83', 'at once without a client')
  const all = { 80: 1, 81: 2, 82: 3, 83: 4 }
  assert.equal(list(ports, 2000, all), '82', 'at once if the predecessor served it')
  assert.equal(list(ports, 4000, all), '')
  list(ports, 700_000, all)
  assert.equal(ports.hasPortToProbe, false)
})

test('a port that a change of the routes adds to a busy task opens at once', () => {
  const ports = new PortReadiness([80], [])
  list(ports, 0, { 80: 1, 81: 2 })
  ports.follow([80, 81], [])
  assert.equal(list(ports, 3_600_000, { 80: 1, 81: 2 }), '')
})

test('a listing opens no port that awaits a response', () => {
  const ports = new PortReadiness([80], [80])
  ports.recordListing({ openPorts: new Map([[80, 1]]), hasClients: false }, [80], 0)
  assert.equal(ports.closedPorts, '80')
})
