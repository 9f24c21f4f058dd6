// The soak test rarely meets a kept port, so this test checks that it understands the doctor's advice.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { servicesCheck } from '#manager/health/service-rules.ts'
import { diagnose, examinationOf } from '../fakes/examination.ts'
import { FakeCluster } from '../fakes/fake-cluster.ts'
import { emptyHistory, type HealedState } from './history.ts'
import { followKeptPortAdvice, hostPort, hostPortService } from './kept-port.ts'
import type { SoakOperator } from './operator.ts'

/** Returns the doctor's report, as JSON, after the engine of n2 has refused the port several times. */
function reportOfKeptPort(): string {
  const cluster = new FakeCluster()
  cluster.addNode('n2')
  const Ports = [{ PublishMode: 'host', PublishedPort: hostPort, TargetPort: 80 } as const]
  cluster.addService(hostPortService, { Mode: { Global: {} }, EndpointSpec: { Ports } })
  const error = `Bind for 0.0.0.0:${hostPort} failed: port is already allocated`
  for (let attempt = 0; attempt < 10; attempt++) {
    cluster.converge()
    for (const task of cluster.running) cluster.report(task, 'failed', error)
    cluster.pass()
    cluster.advance(6000)
  }
  const { view, nowMs } = cluster
  return JSON.stringify(diagnose([servicesCheck], examinationOf({ view, nowMs })))
}

/** Follows the advice twice, and returns the nodes whose engines were restarted. */
async function restartsWith(containerWithPort: string): Promise<string[]> {
  const restarted: string[] = []
  const engineOf = (node: string) => ({
    docker: async () => containerWithPort,
    shutDown: async () => {},
    restart: async () => void restarted.push(node),
  })
  const operator = {
    history: emptyHistory(['cut the power']),
    cluster: { machine: (node: string) => ({ engine: engineOf(node) }) },
    output: async () => ({ out: reportOfKeptPort() }),
    note() {},
  } as unknown as SoakOperator
  const services = [{ name: hostPortService, tasks: [{ state: 'ready' }] }]

  for (let poll = 0; poll < 2; poll++) {
    await followKeptPortAdvice(operator, { services } as unknown as HealedState)
  }
  assert.deepEqual(operator.history.keptPortRestarts, restarted)
  return restarted
}

test('an engine that has kept a port is restarted once, unless a container has the port', async () => {
  assert.deepEqual(await restartsWith(''), ['n2'])
  assert.deepEqual(await restartsWith('0123456789ab'), [])
})
