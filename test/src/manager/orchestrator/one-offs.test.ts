import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mayCall } from '#model/calls/call-grant.ts'
import { callerIdentityOf, callPolicyOf } from '#model/calls/call-policy.ts'
import { serviceByName, servicesOf, withStopped } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { HomeCluster, volumeMount, type StatefulOptions } from '../homes/home-cluster.ts'

/** A cluster in which `db` has its volume on b, the node that the scheduler likes least. */
function withDatabase(options: StatefulOptions = {}): HomeCluster {
  const cluster = new HomeCluster()
  cluster.setRecord('b', 'data', { exists: true, hasData: true })
  cluster.deploy('db', options)
  cluster.burden('b')
  return cluster
}

function run(cluster: HomeCluster, Writable = false): TaskView {
  const name = cluster.addOneOff('db', { Writable })
  cluster.converge()
  return cluster.tasksOf(name)[0] ?? assert.fail('the one-off has no task')
}

function setStopped(cluster: HomeCluster, isStopped: boolean): void {
  cluster.patchSpec('db', withStopped(cluster.service('db').body.Spec, isStopped))
  cluster.wait(3000)
}

const isReadOnly = ({ spec }: TaskView): boolean => spec.settings.Mounts?.[0]?.ReadOnly === true

test("a one-off reads the data at its service's home, and writes beside it only on request", () => {
  const cluster = withDatabase()
  const tasks = [run(cluster), run(cluster, true)]
  const facts = tasks.map((it) => [cluster.nameOf(it.node), it.state, isReadOnly(it)])
  assert.deepEqual(facts, [
    ['b', 'running', true],
    ['b', 'running', false],
  ])
  assert.deepEqual(cluster.volume.body.Services, ['db'])
  assert.ok(servicesOf(cluster.catalog).every(({ name }) => !name.includes('-run-')))
})

test('a one-off of a stopped service is the only writer, until it has ended', () => {
  const cluster = withDatabase()
  setStopped(cluster, true)
  const writer = run(cluster)
  assert.deepEqual([cluster.nameOf(writer.node), isReadOnly(writer)], ['b', false])
  assert.ok(isReadOnly(run(cluster)))

  setStopped(cluster, false)
  assert.match(cluster.placeOf('db'), /db-run-\w+ writes to its data/)
  cluster.report(writer, 'complete')
  cluster.wait(3000)
  assert.equal(cluster.placeOf('db'), 'b')
})

test('a one-off of a stopped service only reads the data that another service writes', () => {
  const cluster = withDatabase()
  setStopped(cluster, true)
  cluster.deploy('renamed')
  assert.ok(isReadOnly(run(cluster)))
})

for (const [Source, isGuarded] of [
  ['/usr/local/pgsql/data', true],
  ['/var/lib/docker/volumes/old/_data', true],
  ['/var/log/app', false],
  ['/var/run/docker.sock', false],
] as const) {
  test(`a one-off beside its service ${isGuarded ? 'only reads' : 'may write'} ${Source}`, () => {
    const cluster = withDatabase({ mounts: [{ Type: 'bind', Source, Target: '/data' }] })
    assert.equal(isReadOnly(run(cluster)), isGuarded)
  })
}

test('of two one-offs that were both told to write, one waits', () => {
  const cluster = withDatabase()
  setStopped(cluster, true)
  const names = [cluster.addOneOff('db'), cluster.addOneOff('db')]
  cluster.converge()
  const places = names.map((name) => cluster.placeOf(name))
  assert.equal(places.filter((place) => place === 'b').length, 1, places.join())
})

test('a hold of the volume ends a one-off, and a new one waits', () => {
  const cluster = withDatabase()
  const { id } = run(cluster)
  cluster.setVolume({ ...cluster.volume.body, IsHeldForBackup: true })
  cluster.converge()
  assert.equal(cluster.task(id)?.stopCause, 'volume-moved')
  assert.equal(run(cluster).node, null)
})

test("a one-off gets its slot's volume, and gives no home to the volume of several replicas", () => {
  const members = withDatabase({
    mounts: [volumeMount('{{.Service.Name}}-{{.Task.Slot}}')],
    replicas: 2,
  })
  assert.equal(run(members).spec.settings.Mounts?.[0]?.Source, 'db-1')
  assert.equal(members.homes.length, 2)

  const replicas = withDatabase({ replicas: 2 })
  assert.equal(run(replicas).node, replicas.tasksOf('db')[0]?.node)
  assert.deepEqual(replicas.homes, [])
})

test('a one-off has no port, route or name of its service, and may call what that may', () => {
  const cluster = new HomeCluster()
  const Networks = [{ Target: cluster.addNetwork('net', '10.9.0.0/24'), Aliases: ['site'] }]
  const ContainerSpec = { Image: 'web', Hostname: 'site', Env: ['A=1', 'B=1'] }
  const TaskTemplate = { ContainerSpec, Networks }
  const EndpointSpec = { Ports: [{ PublishedPort: 8080, TargetPort: 80 }] }
  cluster.addService('web', { TaskTemplate, EndpointSpec, Labels: { 'mesh.route': 'a.test:80' } })
  cluster.addService('db', { TaskTemplate, Labels: { 'mesh.callers': 'web' } })
  const oneOff = cluster.service(cluster.addOneOff('web', { Env: ['B=2'] }))

  const { ports, labels, template, body } = oneOff
  assert.deepEqual([ports, labels, template.settings.Hostname], [[], {}, undefined])
  assert.deepEqual([template.networks[0]?.Aliases, body.Endpoint.VirtualIPs ?? []], [undefined, []])
  assert.deepEqual(template.env, ['A=1', 'B=2'])
  const policy = callPolicyOf(cluster.catalog, cluster.service('db'), undefined)
  assert.ok(mayCall(policy, callerIdentityOf(oneOff), 80) && !mayCall(policy, {}, 80))
})

test('the leader removes a one-off whose task has ended or finds no node, or whose service is gone', () => {
  const cluster = withDatabase()
  const exists = ({ serviceName }: TaskView) =>
    serviceByName(cluster.catalog, serviceName) !== undefined
  const ended = run(cluster)
  const running = run(cluster)
  cluster.setAvailability('b', 'pause')
  const pending = run(cluster)
  cluster.report(ended, 'failed')

  cluster.wait(9000)
  assert.deepEqual([ended, running, pending].map(exists), [true, true, true])
  cluster.wait(1000)
  assert.deepEqual([ended, running, pending].map(exists), [false, true, true])
  cluster.wait(600_000)
  assert.deepEqual([running, pending].map(exists), [true, false])
  cluster.removeService('db')
  assert.deepEqual([exists(running), cluster.task(running.id)], [false, undefined])
})

test("a one-off without a command runs the service's own, unless it has another entrypoint", () => {
  const cluster = withDatabase()
  const { TaskTemplate } = cluster.service('db').body.Spec
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Args: ['migrate'] }
  cluster.patchSpec('db', { TaskTemplate: { ...TaskTemplate, ContainerSpec } })
  const argsOf = (request: object) =>
    cluster.service(cluster.addOneOff('db', request)).template.args
  assert.deepEqual([{ Cmd: [] }, { Cmd: ['sh'] }, { Cmd: [], Entrypoint: ['sh'] }].map(argsOf), [
    ['migrate'],
    ['sh'],
    [],
  ])
})

test("a one-off's variable may read a secret of its service, and other braces stay text", () => {
  const cluster = new HomeCluster()
  const Secrets = [cluster.putSecret('pw')]
  cluster.addService('web', { TaskTemplate: { ContainerSpec: { Image: 'web', Secrets } } })

  const Env = ['X={{secret "pw"}}', 'Y={{.Node.ID}}']
  const { body } = cluster.service(cluster.addOneOff('web', { Env }))
  assert.deepEqual(body.Spec.TaskTemplate.ContainerSpec.Env, [Env[0], 'Y={{"{{"}}.Node.ID}}'])
  for (const value of ['{{secret "other"}}', '{{secrets "pw"}}']) {
    assert.throws(() => cluster.addOneOff('web', { Env: [`X=${value}`] }), /invalid variable/)
  }
})
