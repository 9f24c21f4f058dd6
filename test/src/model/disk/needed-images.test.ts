import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { neededImageKeys } from '#model/disk/needed-images.ts'
import { imageKey, imageName } from '#model/formats/image-reference.ts'
import { project } from '#model/kinds.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const digest = `sha256:${'a'.repeat(64)}`

test('an image has the name under which engines list it', () => {
  const names = {
    nginx: 'nginx:latest',
    'docker.io/library/nginx:1': 'nginx:1',
    'index.docker.io/team/app': 'team/app:latest',
    'host:5000/library/app': 'host:5000/library/app:latest',
    [`host:5000/app:1@${digest}`]: `host:5000/app@${digest}`,
  }
  assert.deepEqual(Object.keys(names).map(imageName), Object.values(names))
})

test('references with one digest have one key', () => {
  const references = [`a:1@${digest}`, `127.0.0.1:9/b@${digest}`, digest, 'a'.repeat(64)]
  assert.equal(new Set(references.map(imageKey)).size, 1)
  assert.notEqual(imageKey('a:1'), imageKey('a:2'))
})

test('a worker needs the same images as a manager, and gets no names of them', () => {
  const cluster = new FakeCluster()
  const node = cluster.addNode('w', { role: 'worker' })
  cluster.addService('idle', { Mode: { Replicated: { Replicas: 0 } } })
  for (const image of ['private:1', 'private:2', 'private:3']) cluster.setImage('idle', image)
  const objects = project(cluster.catalog, node)
  assert.doesNotMatch(JSON.stringify(objects), /private/)
  const expected = new Set(['private:2', 'private:3'].map(imageKey))
  assert.deepEqual(neededImageKeys(cluster.catalog, node), expected)
  const view = new CatalogView()
  view.apply({ reset: true, index: 1, upserts: objects, removals: [] })
  assert.deepEqual(neededImageKeys(view, node), expected)
})
