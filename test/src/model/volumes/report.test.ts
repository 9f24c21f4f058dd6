// The problems that listings, the doctor and the metrics show, after the orchestrator has run.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeVolumes, volumeMetrics } from '#api/volumes/volume-status.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { HomeCluster, type StatefulOptions } from '#test/src/manager/homes/home-cluster.ts'

const filled = { exists: true, hasData: true }

function withDatabase(options: StatefulOptions = {}): HomeCluster {
  const cluster = new HomeCluster()
  cluster.setRecord('b', 'data', filled)
  cluster.deploy('db', options)
  return cluster
}

/** The state of the only volume, and then its problems. */
const statusOf = ({ view }: HomeCluster): string =>
  describeVolumes(view)
    .flatMap(({ State, Problems }) => [
      State,
      ...Problems.map(({ Severity, Problem, Remedy }) => `${Severity}: ${Problem} (${Remedy})`),
    ])
    .join('\n')

const waitingOf = ({ view }: HomeCluster) => volumeMetrics(view)[0]?.samples

const faults: Record<string, [(cluster: HomeCluster) => void, RegExp]> = {
  'is down': [(cluster) => cluster.setMember('b', 'dead'), /b, which is down.*volume restore/],
  'was removed': [
    (cluster) => cluster.remove('node', cluster.volume.home ?? ''),
    /node that was removed/,
  ],
  'has lost the volume': [
    (cluster) => cluster.setRecord('b', 'data', { exists: false, hasData: false }),
    /deleted.*--empty/,
  ],
  'is paused during a restart': [
    (cluster) => {
      cluster.setAvailability('b', 'pause')
      cluster.removeService('db')
      cluster.deploy('db')
    },
    /a task of db waits: .*volume data is on b/,
  ],
}

for (const [title, [inject, reason]] of Object.entries(faults)) {
  test(`a home that ${title} is an error, and sets the metric`, () => {
    const cluster = withDatabase()
    assert.equal(statusOf(cluster), 'in use')
    assert.deepEqual(waitingOf(cluster), [{ labels: { volume: 'data' }, value: 0 }])
    inject(cluster)
    cluster.wait(60_000)
    assert.match(statusOf(cluster), /^waiting\nerror: .*$/)
    assert.match(statusOf(cluster), reason)
    assert.deepEqual(waitingOf(cluster), [{ labels: { volume: 'data' }, value: 1 }])
  })
}

test('an unused volume is no problem while its home is down, and a warning once that is removed', () => {
  const cluster = withDatabase()
  cluster.removeService('db')
  cluster.setMember('b', 'dead')
  assert.equal(statusOf(cluster), 'unused')
  cluster.remove('node', cluster.volume.home ?? '')
  assert.match(statusOf(cluster), /^unused\nwarning: .*removed.*volume rm data/)
})

test('several candidates are an error, and the search itself is none', () => {
  const cluster = new HomeCluster()
  for (const node of ['a', 'c']) cluster.setRecord(node, 'data', filled)
  cluster.slow.add('b')
  cluster.deploy('db')
  assert.equal(statusOf(cluster), 'in use')
  cluster.slow.clear()
  cluster.converge()
  assert.match(
    statusOf(cluster),
    /^waiting\nerror: .*has data on a, c.*volume restore data --from NODE.*$/,
  )
})

test('a copy with data on another node is a warning, unless replicas use it', () => {
  const cluster = withDatabase()
  cluster.setRecord('a', 'data', { exists: true, hasData: false })
  assert.equal(statusOf(cluster), 'in use')
  cluster.setRecord('c', 'data', filled)
  assert.match(statusOf(cluster), /^in use\nwarning: .*has data on c.*volume rm data@c/)
  cluster.patchSpec('db', { Mode: { Replicated: { Replicas: 3 } } })
  assert.equal(statusOf(cluster), 'in use')
})

test('an imported volume waits for its machine, although another node has data', () => {
  const cluster = new HomeCluster()
  cluster.setRecord('a', 'data', filled)
  const body = { Name: 'data', Home: null, Epoch: 1, Services: ['db'], FormerHost: 'd' }
  cluster.apply([createVolume('imported'.padEnd(25, '0'), body)])
  cluster.deploy('db')
  assert.match(statusOf(cluster), /^waiting\nerror: .*was on d in the Swarm, which has not joined/)
  cluster.addNode('d')
  cluster.converge()
  assert.match(cluster.placeOf('db'), /which does not report it/)
  cluster.setRecord('d', 'data', filled)
  cluster.converge()
  assert.deepEqual([cluster.homes, cluster.placeOf('db')], [['data@d'], 'd'])
  assert.equal(cluster.volume.body.FormerHost, undefined)
})
