import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec, TaskSpec } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { formatPendingError } from '#manager/scheduler/explain.ts'
import { explainPending } from '#manager/orchestrator/dry-run/dry-run.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

/** The spec of a replicated service. */
function spec(template: Partial<TaskSpec>, replicas = 1): Partial<ServiceSpec> {
  return {
    Mode: { Replicated: { Replicas: replicas } },
    TaskTemplate: { ContainerSpec: { Image: 'nginx' }, ...template },
  }
}

/** Two nodes in zone `b`, and one with 1 GiB of memory in zone `a`. */
function twoZones(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { labels: { zone: 'b' } })
  cluster.addNode('n2', { labels: { zone: 'b' } })
  cluster.addNode('n3', { labels: { zone: 'a' }, memoryBytes: 2 ** 30 })
  return cluster
}

/** Runs a pass and returns the error of the first pending task. */
const pendingErr = (cluster: FakeCluster): string | undefined => {
  cluster.pass()
  return cluster.tasks.find((task) => task.state === 'pending')?.body.Status.Err
}

test('the hint for a missing label is one word for a shell', () => {
  const cluster = twoZones()
  const Constraints = ['node.labels.zone==eu (west)|*']
  const id = cluster.addService('web', spec({ Placement: { Constraints } }))
  cluster.pass()
  const hint = cluster.lastPass?.explanations.get(id)?.hint ?? ''
  assert.ok(hint.includes("--label-add 'zone=eu (west)|*' NODE"), hint)
})

test('explains a pending task by reason with a hint, and assigns it once a node fits', () => {
  const cluster = twoZones()
  const id = cluster.addService(
    'web',
    spec({
      Placement: { Constraints: ['node.labels.zone==a'] },
      Resources: { Reservations: { MemoryBytes: 2 ** 31 } },
    }),
  )
  assert.equal(
    pendingErr(cluster),
    'no suitable node (constraint node.labels.zone==a not satisfied on 2 nodes; ' +
      'insufficient memory on 1 node)',
  )
  const explanation = cluster.lastPass?.explanations.get(id)
  assert.deepEqual(
    explanation?.lines.map((line) => line.text),
    ['2 nodes: constraint node.labels.zone==a not satisfied', '1 node: insufficient memory'],
  )
  assert.match(explanation?.hint ?? '', /--label-add zone=a NODE/)
  assert.deepEqual(explainPending(cluster.view, cluster.service('web')), explanation)
  assert.deepEqual(cluster.pass().changes, [], 'an unchanged reason is not written again')
  cluster.patchNode('n1', (node) => ({ ...node, Spec: { ...node.Spec, Labels: { zone: 'a' } } }))
  cluster.converge()
  assert.equal(cluster.running[0]?.node, idOf('n1'))
  assert.equal(explainPending(cluster.view, cluster.service('web')), null)
})

test('reservations add up on a node until it is full', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { nanoCpus: 2e9 })
  cluster.addService('web', spec({ Resources: { Reservations: { NanoCPUs: 0.9e9 } } }, 3))
  assert.equal(pendingErr(cluster), 'no suitable node (insufficient CPU on 1 node)')
  assert.equal(cluster.tasks.filter((task) => task.node !== null).length, 2)
})

test('a stopping task keeps its reservation but no longer counts as load', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { nanoCpus: 3e9 })
  cluster.addService('old', spec({ Resources: { Reservations: { NanoCPUs: 2e9 } } }))
  cluster.converge()
  const leaving = cluster.service('old')
  cluster.remove('service', leaving.id)
  cluster.pass()
  cluster.addNode('n2')
  cluster.addService('mate', spec({ Placement: { Constraints: ['node.hostname==n2'] } }))
  cluster.addService('light', spec({}))
  cluster.addService('heavy', spec({ Resources: { Reservations: { NanoCPUs: 2e9 } } }))
  cluster.pass()
  const nodeOf = (name: string): string | null | undefined =>
    cluster.runnable.find((task) => task.serviceName === name)?.node
  assert.equal(nodeOf('heavy'), idOf('n2'), 'the reservation on n1 is still held')
  assert.equal(nodeOf('light'), idOf('n1'), 'n1 has fewer runnable tasks')
})

test('prefers the node with fewer tasks overall if the service has as many on each', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster(seed)
    cluster.addNode('n1')
    cluster.addNode('n2')
    cluster.addService('filler', spec({ Placement: { Constraints: ['node.hostname==n1'] } }, 3))
    cluster.converge()
    cluster.addService('web', spec({}))
    cluster.converge()
    const web = cluster.running.find((task) => task.serviceName === 'web')
    assert.equal(web?.node, idOf('n2'), `seed ${seed}`)
  }
})

test('no node takes more tasks of a service than its limit', () => {
  const cluster = twoZones()
  cluster.addService('web', spec({ Placement: { MaxReplicas: 1 } }, 4))
  assert.equal(
    pendingErr(cluster),
    'no suitable node (max replicas per node (1) reached on 3 nodes)',
  )
  assert.equal(new Set(cluster.tasks.map((task) => task.node)).size, 4)
})

test('the process runtime takes only commands and the built-in image', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { runtime: 'process' })
  const containers = [
    { Image: 'nginx' },
    { Image: 'nginx', Command: ['sleep'] },
    { Image: 'nginx', Args: ['sleep', '1'] },
    { Image: 'meshd/whoami' },
    { Image: 'meshd/whoami:1' },
    { Image: 'meshd/whoami-not' },
  ]
  for (const [at, ContainerSpec] of containers.entries()) {
    cluster.addService(`s${at}`, spec({ ContainerSpec }))
  }
  cluster.pass()
  assert.deepEqual(
    cluster.runnable
      .filter((task) => task.node === null)
      .map((task) => task.serviceName)
      .sort(),
    ['s0', 's5'],
  )
})

const forArchitecture = (Architecture: string): Partial<ServiceSpec> =>
  spec({ Placement: { Platforms: [{ Architecture, OS: 'linux' }] } })

test('an image goes to nodes of its platform', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('arm', forArchitecture('arm64'))
  cluster.addService('intel', forArchitecture('amd64'))
  assert.equal(pendingErr(cluster), 'no suitable node (image is for linux/arm64 on 1 node)')
  assert.equal(cluster.runnable.filter((task) => task.node !== null).length, 1)
})

test('a node gets nothing while it is down, starting, stopping, without engine, paused or drained', () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2', 'n3', 'n4', 'n5', 'n6']) cluster.addNode(name)
  cluster.setMember('n1', 'dead')
  cluster.nodeRecords.delete(idOf('n2'))
  const record = cluster.nodeRecords.get(idOf('n3'))
  assert.ok(record !== undefined)
  cluster.nodeRecords.set(idOf('n3'), { ...record, engineReady: false })
  cluster.nodeRecords.set(idOf('n6'), {
    ...record,
    engineReady: false,
    phase: 'stopping',
  })
  cluster.setAvailability('n4', 'pause')
  cluster.setAvailability('n5', 'drain')
  cluster.addService('web', spec({}))
  assert.equal(
    pendingErr(cluster),
    'no suitable node (being stopped on 1 node; container engine does not respond on 1 node; ' +
      'down on 1 node; still starting on 1 node; drained on 1 node; paused on 1 node)',
  )
})

test('skips a live node that the managers cannot connect to, and shows that in its status', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.contacts.set(idOf('n1'), { isFollowing: false, clockAheadMs: 0 })
  cluster.addService('web', spec({}))
  assert.equal(pendingErr(cluster), 'no suitable node (not connected to the managers on 1 node)')
  assert.match(
    nodeById(cluster.catalog, idOf('n1'))?.message ?? '',
    /managers cannot connect to it/,
  )
  cluster.contacts.clear()
  cluster.converge()
  assert.equal(cluster.running.length, 1)
  assert.equal(nodeById(cluster.catalog, idOf('n1'))?.message, '')
})

test('reports that the cluster has no nodes', () => {
  const cluster = new FakeCluster()
  cluster.addService('web', spec({}))
  assert.equal(pendingErr(cluster), 'no suitable node (there are no nodes)')
})

test('a node where a service keeps failing is the last one to get its tasks', () => {
  const cluster = new FakeCluster()
  cluster.addNode('good')
  cluster.addNode('bad')
  cluster.addService('filler', spec({ Placement: { Constraints: ['node.hostname==good'] } }, 3))
  cluster.addService('web', spec({ RestartPolicy: { Delay: 0 } }, 2))
  cluster.converge()
  for (let round = 0; round < 8; round++) {
    cluster.advance(1000)
    for (const task of cluster.runnable) {
      if (task.node === idOf('bad')) cluster.report(task, 'failed')
    }
    cluster.converge()
  }
  assert.deepEqual(
    cluster.running.filter((task) => task.node === idOf('bad')),
    [],
  )
})

test('breaks ties between nodes at random', () => {
  const chosen = new Set<string | null>()
  for (let seed = 1; seed <= 30; seed++) {
    const cluster = new FakeCluster(seed)
    for (const name of ['n1', 'n2', 'n3']) cluster.addNode(name)
    cluster.addService('web', spec({}))
    cluster.pass()
    chosen.add(cluster.tasks[0]?.node ?? null)
  }
  assert.equal(chosen.size, 3)
})

test('formats an explanation without lines as a cluster without nodes', () => {
  assert.equal(
    formatPendingError({ nodes: 0, lines: [], hint: '' }),
    'no suitable node (there are no nodes)',
  )
})

test('two tasks with the same host-mode port are never on one node', () => {
  const cluster = twoZones()
  const port = { TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' } as const
  cluster.addService('web', { ...spec({}, 4), EndpointSpec: { Ports: [port] } })
  assert.equal(
    pendingErr(cluster),
    'no suitable node (host-mode port 8080/tcp already in use on 3 nodes)',
  )
  const nodes = cluster.tasks.flatMap(({ node }) => node ?? [])
  assert.deepEqual([nodes.length, new Set(nodes).size], [3, 3])
  const any = { TargetPort: 80, PublishMode: 'host' } as const
  cluster.addService('any', { ...spec({}, 4), EndpointSpec: { Ports: [any] } })
  cluster.pass()
  const free = cluster.tasks.filter(
    ({ serviceName, node }) => serviceName === 'any' && node !== null,
  )
  assert.equal(free.length, 4, 'dynamic host-mode ports do not conflict')
})

test('keeps a task with container-only settings off the process runtime', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { runtime: 'process' })
  const ContainerSpec = {
    Image: 'nginx',
    Args: ['sleep'],
    Dir: '/x',
    Mounts: [{ Type: 'tmpfs', Target: '/x' }],
  } as const
  cluster.addService('web', spec({ ContainerSpec }))
  assert.equal(pendingErr(cluster), 'no suitable node (runtime process has no Mounts on 1 node)')
})

const spread = (...labels: readonly string[]): Partial<TaskSpec> => ({
  Placement: {
    Preferences: labels.map((label) => ({ Spread: { SpreadDescriptor: label } })),
  },
})

const countOn = (cluster: FakeCluster, names: readonly string[]): number =>
  cluster.running.filter(({ node }) => names.some((name) => node === idOf(name))).length

test('spreads tasks over the values of nested labels', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster(seed)
    cluster.addNode('a1', { labels: { zone: 'a', rack: '1' } })
    cluster.addNode('a2', { labels: { zone: 'a', rack: '2' } })
    cluster.addNode('a3', { labels: { zone: 'a', rack: '2' } })
    cluster.addNode('b1', { labels: { zone: 'b', rack: '1' } })
    cluster.addService('web', spec(spread('node.labels.zone', 'node.labels.rack'), 8))
    cluster.converge()
    assert.equal(countOn(cluster, ['b1']), 4, `seed ${seed}`)
    assert.equal(countOn(cluster, ['a1']), 2, `seed ${seed}`)
    assert.equal(countOn(cluster, ['a2', 'a3']), 2, `seed ${seed}`)
  }
})

test('treats nodes without the label as one group, and skips a full group', () => {
  const cluster = new FakeCluster()
  cluster.addNode('a1', { labels: { zone: 'a' } })
  cluster.addNode('n1')
  cluster.addNode('n2')
  const { Placement } = spread('node.labels.zone')
  cluster.addService('web', spec({ Placement: { ...Placement, MaxReplicas: 3 } }, 8))
  cluster.converge()
  assert.deepEqual([countOn(cluster, ['a1']), countOn(cluster, ['n1', 'n2'])], [3, 5])
})

test('explains an unschedulable successor while its predecessor still serves', () => {
  const cluster = twoZones()
  cluster.addService('web', { ...spec({}), UpdateConfig: { Order: 'start-first', Parallelism: 1 } })
  cluster.converge()
  cluster.patchSpec('web', spec({ Resources: { Reservations: { MemoryBytes: 2 ** 50 } } }))
  cluster.pass()
  const lines = explainPending(cluster.view, cluster.service('web'))?.lines.map((line) => line.text)
  assert.deepEqual(lines, ['3 nodes: insufficient memory'])
})

test('explains that a node has no capacity for the updated task of a global service', () => {
  const cluster = twoZones()
  const Resources = { Reservations: { MemoryBytes: 2 ** 29 + 1 } }
  const service = {
    Mode: { Global: {} },
    UpdateConfig: { Order: 'start-first', Parallelism: 1 },
  } as const
  cluster.addService('web', { ...spec({ Resources }), ...service })
  cluster.converge()
  const more = { Reservations: { MemoryBytes: 2 ** 30 + 1 } }
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'v2' }, Resources: more } })
  cluster.converge()
  const lines = explainPending(cluster.view, cluster.service('web'))?.lines.map((line) => line.text)
  assert.deepEqual(lines, ['1 node: insufficient memory'])
})

test('a node under disk pressure keeps its tasks, and gets only those that fit nowhere else', () => {
  const cluster = twoZones()
  cluster.addService('before', spec({}, 3))
  cluster.converge()
  cluster.setDiskPressure('n3', 'critical')
  cluster.setDiskPressure('n2', 'high')
  const Preferences = [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }]
  cluster.addService('plain', spec({}, 6))
  cluster.addService('zoned', spec({ Placement: { Preferences } }, 4))
  cluster.addService('limited', spec({ Placement: { MaxReplicas: 2 } }, 5))
  cluster.addService('pinned', spec({ Placement: { Constraints: ['node.labels.zone==a'] } }))
  cluster.addService('global', { Mode: { Global: {} } })
  cluster.converge()
  const spreadOf = (service: string): number[] =>
    ['n1', 'n2', 'n3'].map(
      (name) =>
        cluster.running.filter((task) => task.serviceName === service && task.node === idOf(name))
          .length,
    )
  assert.deepEqual(['before', 'plain', 'zoned', 'limited', 'pinned', 'global'].map(spreadOf), [
    [1, 1, 1],
    [3, 3, 0],
    [2, 2, 0],
    [2, 2, 1],
    [0, 0, 1],
    [1, 1, 1],
  ])
})
