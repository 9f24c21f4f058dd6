// The rules of `node add` and `node upgrade`. test/long/hosts/node-add.test.ts runs them on machines.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { chooseClusterContext } from '#clients/meshctl/provision/cluster-context.ts'
import { explainUnready } from '#clients/meshctl/provision/node-checks.ts'
import {
  countNewManagers,
  describeOutdatedPackage,
  planJoins,
  planUpgrades,
  requireUnlocked,
  type NamedMachine,
} from '#clients/meshctl/provision/node-plan.ts'
import { packageFor, packageVersionOf } from '#clients/meshctl/provision/package-files.ts'
import { writeContexts } from '#clients/meshctl/session/context-store.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const empty: NamedMachine = {
  name: 'new',
  bootId: '',
  hostname: 'new',
  address: '',
  architecture: 'amd64',
  freeBytes: 2 ** 34,
  hasDaemon: false,
  hasPackage: false,
  info: null,
}

function running(name: string, Version = '1.7.0', LocalNodeState = 'active'): NamedMachine {
  const Swarm = { NodeID: LocalNodeState === 'active' ? name : '', LocalNodeState }
  const info = { Swarm, Mesh: { Version } } as ApiInfo
  return { ...empty, name, hasDaemon: true, hasPackage: true, info }
}

const nodeOf = (ID: string, fields: object = {}): ApiNode =>
  ({
    ID,
    Spec: {},
    Status: { State: 'ready' },
    Description: { Hostname: ID, MeshVersion: '1.7.0' },
    Mesh: {},
    ...fields,
  }) as ApiNode

const nodes = [
  nodeOf('worker'),
  nodeOf('leader', { ManagerStatus: { Leader: true } }),
  nodeOf('follower', { ManagerStatus: {} }),
]
const members = nodes.map(({ ID }) => running(ID))
const namesOf = (machines: readonly NamedMachine[]): string[] => machines.map(({ name }) => name)

test('a cluster gets three managers as soon as it can, and never two or more than three', () => {
  const counts = [1, 2, 3, 5].map((managers) => [1, 2, 9].map((n) => countNewManagers(managers, n)))
  assert.deepEqual(counts, [
    [0, 2, 2],
    [1, 1, 1],
    [0, 0, 0],
    [0, 0, 0],
  ])
})

test('followers are upgraded before the leader, and workers last', () => {
  assert.deepEqual(namesOf(planUpgrades(members, nodes, '1.8.0')), ['follower', 'leader', 'worker'])
})

test('a repetition only joins a machine that has the version, also one without dpkg', () => {
  const idle = { ...running('idle', '1.7.0', 'inactive'), architecture: null }
  const plan = planJoins([...members, idle], nodes, '1.7.0')
  assert.deepEqual(plan, { installs: [], joins: [idle] })
})

test('only a manager may get ahead of a manager, and only by one minor release', () => {
  assert.throws(() => planJoins([empty, ...members], nodes, '1.8.0'), /leader runs meshd 1.7.0/)
  assert.equal(planJoins([empty], nodes, '1.7.1').installs.length, 1)
  assert.throws(() => planJoins([empty], nodes, '1.5.0'), /the package is 1.5.0/)

  assert.throws(() => planUpgrades([running('worker')], nodes, '1.8.0'), /leader runs meshd 1.7.0/)
  assert.equal(planUpgrades([running('worker')], nodes, '1.7.1').length, 1)
  assert.equal(planUpgrades([running('follower')], nodes, '1.8.0').length, 1)
  assert.throws(() => planUpgrades(members, nodes, '1.9.0'), /the package is 1.9.0/)
})

test('no machine is downgraded', () => {
  const ascending = ['1.8.0-rc.2', '1.8.0-rc.10', '1.8.0', '1.8.9', '1.8.10', '1.10.0']
  for (const [index, newer] of ascending.entries()) {
    for (const older of ascending.slice(0, index)) {
      assert.equal(planJoins([running('a', older, 'inactive')], [], newer).installs.length, 1)
      assert.throws(() => planJoins([running('a', newer, 'inactive')], [], older), /is newer/)
    }
  }
})

test('a machine of another cluster, or one that cannot take the package, is refused', () => {
  for (const [machine, message] of [
    [running('other'), /belongs to another cluster/],
    [running('removed', '1.7.0', 'error'), /was removed/],
    [{ ...running('idle', '1.7.0', 'inactive'), hasPackage: false }, /from the tarball/],
    [{ ...empty, architecture: null }, /lacks dpkg/],
    [{ ...empty, freeBytes: 5e8 }, /free disk space/],
  ] as const) {
    assert.throws(() => planJoins([machine], nodes, '1.7.1'), message)
  }
  assert.throws(() => requireUnlocked(running('leader', '1.7.0', 'locked')), /is locked/)
})

test('an upgraded node is ready only with the new version and the new ingress', () => {
  assert.equal(explainUnready(nodeOf('a'), '1.7.0'), null)
  for (const fields of [
    { Description: { MeshVersion: '1.6.0' } },
    { Status: { State: 'down' } },
    { Mesh: { IsHandingOver: true } },
    { ManagerStatus: { Reachability: 'unreachable' } },
  ]) {
    assert.ok(explainUnready(nodeOf('a', fields), '1.7.0'), JSON.stringify(fields))
  }
})

test('each machine gets the package of its architecture, all of one version', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-add-'))
  const names = ['1.0.0~rc.1_arm64', '1.0.0~rc.1_amd64', '1.0.0_amd64']
  const files = names.map((name) => join(dir.path, `meshd_${name}.deb`))
  assert.throws(() => packageVersionOf(files), /invalid --package/)
  for (const file of files) writeFileSync(file, '')
  assert.throws(() => packageVersionOf(files), /different versions/)
  assert.equal(packageVersionOf(files.slice(0, 2)), '1.0.0-rc.1')
  assert.equal(packageFor(empty, files), files[1])
  assert.throws(() => packageFor(empty, files.slice(0, 1)), /needs a package for amd64/)
})

test('a selected cluster is kept even if it is down, and only a new name creates another', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-add-'))
  const io = { env: { MESH_CONFIG: dir.path } as CliIo['env'] } as CliIo
  writeContexts(io.env, { current: 'prod', contexts: [{ name: 'prod', endpoints: ['/absent'] }] })
  const choose = (connection: object) => chooseClusterContext({ io, connection })
  assert.deepEqual(await choose({}), { name: 'prod', isNew: false })
  assert.deepEqual(await choose({ host: '/absent' }), { name: '', isNew: false })
  assert.deepEqual(await choose({ context: 'test' }), { name: 'test', isNew: true })
  await assert.rejects(choose({ context: 'a b' }), /invalid context name/)
})

test('a wrong command line is refused before any login', async () => {
  for (const [args, message] of [
    ['a -- -v', /invalid machine "-v"/],
    ['a/b', /invalid machine/],
    ['a --role boss', /invalid --role/],
    ['a b --advertise-addr 10.0.0.1', /cannot share/],
  ] as const) {
    const { code, err } = await meshctl('/absent', ['node', 'add', ...args.split(' ')])
    assert.match(err, message)
    assert.equal(code, 2)
  }
})

test('a package that lacks the patch of a node gets a warning', () => {
  const patched = nodeOf('n4', { Description: { Hostname: 'n4', MeshVersion: '1.7.1' } })
  assert.match(
    describeOutdatedPackage([...nodes, patched], '1.7.0') ?? '',
    /^n4 runs meshd 1\.7\.1/,
  )
  assert.equal(describeOutdatedPackage([...nodes, patched], '1.7.1'), null)
})
