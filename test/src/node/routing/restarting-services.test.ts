import assert from 'node:assert/strict'
import { test } from 'node:test'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { RestartPeriods } from '#node/network/restart-periods.ts'
import { deriveNetworks } from '#test/support/derive-tables.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const self = idOf('n1')

/** `db` has just got its first task, on an attachable network. */
function starting(Labels: Record<string, string> = {}): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const Target = cluster.addNetwork('inner', '10.0.1.0/24', { Attachable: true })
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Networks: [{ Target }] }
  cluster.addService('db', { Labels, TaskTemplate })
  cluster.pass()
  return cluster
}

/** Lets a restart delay pass, and the task start. */
function recover(cluster: FakeCluster): void {
  cluster.advance(6000)
  cluster.converge()
}

function crash(cluster: FakeCluster): FakeCluster {
  recover(cluster)
  cluster.report(cluster.running[0] ?? assert.fail(), 'failed', 'it has ended', 'exited')
  cluster.pass()
  return cluster
}

const networksOf = ({ view }: FakeCluster) => deriveNetworks({ view, self, version: 1 }).networks
const restartOf = (cluster: FakeCluster) => networksOf(cluster)[0]?.services[0]?.restart

test('a service restarts after a crash and in an update, until a task is ready', () => {
  const cluster = crash(starting())
  assert.ok(restartOf(cluster))
  recover(cluster)
  assert.equal(restartOf(cluster), undefined)

  cluster.setImage('db', 'v2')
  for (let pass = 0; pass < 10 && restartOf(cluster) === undefined; pass++) {
    for (const task of cluster.runnable) if (task.spec.image === 'v2') cluster.report(task, 'ready')
    cluster.pass()
  }
  assert.ok(restartOf(cluster))
})

test('a first start, a stopped service, a crash loop and mesh.wait=false are no restart', () => {
  const stopped = crash(starting())
  stopped.scale('db', 0)
  stopped.pass()
  const cases = [
    starting(),
    stopped,
    crash(crash(starting())),
    crash(starting({ 'mesh.wait': 'false' })),
  ]
  assert.deepEqual(cases.map(restartOf), [undefined, undefined, undefined, undefined])
})

test("the rules divert the SYNs of others, but not those of the service's own task", () => {
  const cluster = crash(starting())
  const networks = networksOf(cluster)
  const own = cluster.runnable[0]?.body.Addresses?.[0]?.Addr.split('/')[0]
  const divertedWith = (awaited: ReadonlySet<string>) =>
    overlayRules({ self, networks, members: [], nameServers: [], awaited })['bridge mesh']?.chains[
      'prerouting'
    ]?.rules.filter((rule) => rule.includes('== syn'))

  using periods = new RestartPeriods(new FakeClock(), () => {})
  const [rule = ''] = divertedWith(periods.update(networks)) ?? []
  assert.ok(rule.startsWith(`ip saddr 10.0.1.0/24 ip saddr != { ${own} } ip daddr`), rule)
  assert.deepEqual(divertedWith(new Set()), [])
})

test('callers wait for 30 s from the outage, and again from each new task', () => {
  const [network = assert.fail()] = networksOf(crash(starting()))
  const at = (generation: number) => [
    { ...network, services: network.services.map((it) => ({ ...it, restart: { generation } })) },
  ]
  const clock = new FakeClock()
  let ends = 0
  using periods = new RestartPeriods(clock, () => (ends += 1))

  assert.equal(periods.update(at(0)).size, 1)
  clock.advance(29_000)
  assert.equal(periods.update(at(0)).size, 1)
  clock.advance(1000)
  assert.deepEqual([ends, periods.update(at(0)).size], [1, 0])
  assert.equal(periods.update(at(7)).size, 1)
})
