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
