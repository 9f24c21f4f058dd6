import assert from 'node:assert/strict'
import { test } from 'node:test'
import { deleteChange, newObject } from '#model/catalog-object.ts'
import { reservedNamesKind } from '#model/cluster/reserved-names.ts'
import { namespaceLabel } from '#model/docker.ts'
import { projectObject } from '#model/kinds.ts'
import { deployLabel, serviceView } from '#model/service.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const labelsOf = (deploy: number) => ({ [namespaceLabel]: 'shop', [deployLabel]: String(deploy) })

/** Runs `shop_web` of the second deploy. */
function startShop() {
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1')
  const Target = cluster.addNetwork('shared', '10.0.2.0/24')
  const add = (name: string): string =>
    cluster.addService(`shop_${name}`, {
      Labels: labelsOf(2),
      TaskTemplate: { ContainerSpec: { Image: name }, Networks: [{ Target, Aliases: [name] }] },
    })
  const web = add('web')
  cluster.converge()

  const deriver = new NetworkDeriver()
  const reserved = () =>
    deriver.derive({ view: cluster.view, self, version: 1 }).networks[0]?.reserved
  const reserve = (): void => {
    const Networks = [{ Name: 'shared', Aliases: ['web', 'db'] }]
    const object = newObject(reservedNamesKind, 'shop', { Deploy: 2, Networks })
    cluster.apply([{ kind: 'create', object }])
  }
  assert.equal(reserved(), undefined)
  return { cluster, self, add, web, reserved, reserve }
}

const onlyDb = [{ stack: 'shop', names: ['db'] }]

test('a name is reserved until its service exists', () => {
  const { add, reserved, reserve } = startShop()
  reserve()
  assert.deepEqual(reserved(), onlyDb)
  add('db')
  assert.equal(reserved(), undefined)
})

test('a rollback or the next deploy ends the reservation', () => {
  const { cluster, reserved, reserve } = startShop()
  reserve()
  cluster.patchSpec('shop_web', { Labels: labelsOf(1) })
  assert.equal(reserved(), undefined)

  cluster.patchSpec('shop_web', { Labels: labelsOf(2) })
  assert.deepEqual(reserved(), onlyDb)
  cluster.apply([deleteChange(reservedNamesKind, 'shop', null)])
  assert.equal(reserved(), undefined)
})

test('a worker gets the names, and the number of the deploy', () => {
  const { cluster, self, web, reserve } = startShop()
  reserve()
  const { catalog } = cluster.view
  const viewer = { catalog, worker: self, isGranted: false }
  const seen = (kind: string, id: string) =>
    projectObject(catalog.get(kind, id) ?? assert.fail(), viewer) ?? assert.fail()
  assert.deepEqual(seen(reservedNamesKind, 'shop'), catalog.get(reservedNamesKind, 'shop'))
  assert.deepEqual(serviceView(seen('service', web)).labels, labelsOf(2))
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
