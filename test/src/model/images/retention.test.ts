import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toJson } from '#model/catalog-object.ts'
import { neededImagesOf } from '#model/images/retention.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

const digestOf = (digit: string) => `sha256:${digit.repeat(64)}`
const imageOf = (digit: string) => `shop:1@${digestOf(digit)}`

test('an image is needed while a listed backup or a restore point names it', () => {
  const mesh = new FakeMesh(systemClock)
  const put = (kind: string, id: string, body: object) =>
    mesh.apply([{ kind: 'create', object: { kind, id, claims: [], body: toJson(body) } }])
  for (const Digest of ['1', '2', '3'].map(digestOf)) {
    put('image', Digest, { Name: 'shop:1', Digest })
  }

  put('backup-repository', 'local/data', {
    Backups: [{ ID: 'a', AtMs: 0, ImageSet: 'a' }],
    ImageSets: { a: { web: imageOf('1') }, expired: { web: imageOf('2') } },
  })
  const TaskTemplate = { ContainerSpec: { Image: imageOf('3') } }
  put('restore-point', 'shop', { Specs: { web: { TaskTemplate } }, Volumes: [] })

  const needed = neededImagesOf(mesh.view().catalog).map(({ Digest }) => Digest)
  assert.deepEqual(needed, ['1', '3'].map(digestOf))
})
