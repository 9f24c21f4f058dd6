import assert from 'node:assert/strict'
import { test } from 'node:test'
import { deleteChange } from '#model/catalog-object.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { projectObject } from '#model/kinds.ts'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { releaseKind, releasesOf } from '#model/releases/release.ts'
import { serviceView } from '#model/service.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { deployStack } from '#test/support/release-writes.ts'

/** Runs `shop_web` on a network that other stacks may share. */
function startShop() {
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1')
  const Target = cluster.addNetwork('shared', '10.0.2.0/24')
  const specOf = (name: string, Image = name): ServiceSpec => ({
    Name: `shop_${name}`,
    Labels: { [namespaceLabel]: 'shop' },
    TaskTemplate: { ContainerSpec: { Image }, Networks: [{ Target, Aliases: [name] }] },
  })
  const add = (name: string): string => cluster.addService(`shop_${name}`, specOf(name))
  const web = add('web')
  cluster.converge()

  const deriver = new NetworkDeriver()
  const network = () => deriver.derive({ view: cluster.view, self, version: 1 }).networks[0]
  const reserved = () => network()?.reserved
  const names = () => network()?.services.flatMap((it) => `${it.stack} ${it.aliases.join()}`)

  /** Stores a release whose new database waits for the site. */
  const release = (webImage: string): void => {
    const Dependencies = [
      { service: 'shop_web', condition: 'service_healthy', isRequired: true },
    ] as const
    const { transactions } = deployStack(cluster, 'shop', [
      { Name: 'shop_web', Spec: specOf('web', webImage) },
      { Name: 'shop_db', Spec: specOf('db'), Dependencies },
    ])
    for (const changes of transactions) cluster.apply(changes)
  }
  assert.equal(reserved(), undefined)
  return { cluster, self, add, web, reserved, names, release }
}

const bothNames = ['shop db', 'shop web']

test("a new service's name is its stack's before its turn", () => {
  const { cluster, names, release } = startShop()
  assert.deepEqual(names(), ['shop web'])
  release('v2')
  assert.deepEqual(names()?.sort(), bothNames)

  cluster.converge()
  assert.deepEqual(names()?.sort(), bothNames)
  assert.ok(cluster.tasks.every(({ serviceName }) => serviceName === 'shop_web'))
})

test("the name stays its stack's after the release has gone back", () => {
  const { cluster, names, release } = startShop()
  cluster.failingImages.add('bad')
  release('bad')
  cluster.converge()
  cluster.advance(10_000)
  cluster.converge()
  assert.equal(releasesOf(cluster.catalog, 'shop')[0]?.State, 'went back')
  assert.deepEqual(names()?.sort(), bothNames)
})

test('a worker gets the names, and no release', () => {
  const { cluster, self, release } = startShop()
  release('v2')
  const { catalog } = cluster.view
  const viewer = { catalog, worker: self, isGranted: false }
  const seen = (kind: string) => catalog.list(kind).map((it) => projectObject(it, viewer) ?? null)

  const aliases = seen('service')
    .flatMap((it) => serviceView(it ?? assert.fail()).body.Spec.TaskTemplate.Networks ?? [])
    .flatMap(({ Aliases = [] }) => Aliases)
  assert.deepEqual(aliases.sort(), ['db', 'web'])
  assert.deepEqual([...new Set([...seen(releaseKind), ...seen(releaseSpecKind)])], [null])
})

test("a removed stack's names are reserved until its last task has ended", () => {
  const { cluster, add, web, reserved } = startShop()
  const db = add('db')
  assert.equal(reserved(), undefined)

  // The database has no task, so it is gone at once.
  cluster.apply([web, db].map((id) => deleteChange('service', id, null)))
  const both = [{ stack: 'shop', names: ['db', 'web'] }]
  assert.deepEqual(reserved(), both)
  cluster.pass()
  assert.deepEqual(reserved(), both)
  cluster.converge()
  assert.equal(reserved(), undefined)
})
