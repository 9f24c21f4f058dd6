// Changes each field of the API's schema, and each label, and lists what a releaser's copy takes over.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as z from 'zod'
import { serviceSpecSchema } from '#api/services/service-schema.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { changedFixedFields, withFreeFields } from '#model/cluster/free-fields.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { labelTable } from '#model/labels/mesh-labels.ts'
import { deployLabel, imageLabel } from '#model/service.ts'

const specWith = (container: Partial<ContainerSpec>, rest: object = {}): ServiceSpec => ({
  Name: 'shop_web',
  Labels: {},
  TaskTemplate: { ContainerSpec: { Image: 'shop:1', ...container }, ...rest },
})
const stored = specWith({})

/** Yields the path of each field of a schema, and a spec in which only that field differs. */
function* variantsOf(schema: z.ZodObject, spec: object): Generator<[string, object]> {
  for (const [key, declared] of Object.entries<z.ZodType>(schema.shape)) {
    const field = declared instanceof z.ZodExactOptional ? declared.unwrap() : declared
    if (!(field instanceof z.ZodObject)) {
      yield [key, { ...spec, [key]: key === 'Image' ? 'shop:2' : [{}] }]
      continue
    }
    yield [key, { ...spec, [key]: { ...Reflect.get(spec, key), AddedLater: true } }]
    for (const [path, inner] of variantsOf(field, Reflect.get(spec, key) ?? {})) {
      yield [`${key}.${path}`, { ...spec, [key]: inner }]
    }
  }
}

const isTakenOver = (wanted: object, current = stored): boolean =>
  !jsonEqual(withFreeFields(current, wanted as ServiceSpec), current)

test('only the documented fields are free', () => {
  assert.ok(serviceSpecSchema instanceof z.ZodObject)
  const variants = [...variantsOf(serviceSpecSchema, stored)]
  assert.ok(variants.some(([path]) => path.endsWith('.Privileges.Seccomp.Mode')))

  const free = variants.filter(([, spec]) => isTakenOver(spec)).map(([path]) => path)
  const outermost = free.filter((path) => !free.some((other) => path.startsWith(`${other}.`)))
  assert.equal(
    outermost.map((path) => path.replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, '')).join(' '),
    'Image Command Args Env StopSignal StopGracePeriod Dir TTY OpenStdin Healthcheck Init ' +
      'RestartPolicy Placement.Platforms ForceUpdate UpdateConfig RollbackConfig',
  )
})

test("only the image's label is free", () => {
  const labels = [...labelTable.keys(), namespaceLabel, 'traefik.enable', imageLabel, deployLabel]
  const free = labels.filter((label) => isTakenOver({ ...stored, Labels: { [label]: '1' } }))
  assert.deepEqual(free, [imageLabel])
})

test("another release's number is no change, so a releaser may roll back", () => {
  const earlier = { ...stored, Labels: { ...stored.Labels, [deployLabel]: '7' } }
  assert.deepEqual(changedFixedFields(stored, earlier), [])
})

test('an image keeps its repository, and an image id cannot change', () => {
  for (const [from, to, fields] of [
    ['shop:1', `shop:2@sha256:${'a'.repeat(64)}`, []],
    ['shop:1', 'other:1', ['Image']],
    ['shop:1', 'shop:5000/app', ['Image']],
    [`sha256:${'a'.repeat(64)}`, `sha256:${'b'.repeat(64)}`, ['Image']],
  ] as const) {
    assert.deepEqual(changedFixedFields(specWith({ Image: from }), specWith({ Image: to })), fields)
  }
})

test('another name or mode is named as a change', () => {
  const wanted = { ...stored, Name: 'other', Mode: { Global: {} } }
  assert.deepEqual(changedFixedFields(stored, wanted).slice(0, 2), ['Name', 'Mode'])
})

test('a secret may get another version, but no other name or file', () => {
  const secret = { SecretID: '1', SecretName: 'a', File: { Name: 'key' } }
  const changeOf = (change: object): string[] =>
    changedFixedFields(
      specWith({ Secrets: [secret] }),
      specWith({ Secrets: [{ ...secret, ...change }] }),
    )
  assert.deepEqual(changeOf({ SecretID: '2' }), [])
  assert.deepEqual(changeOf({ SecretID: '2', SecretName: 'b' }), ['Secrets.key.Content'])
  assert.deepEqual(changeOf({ File: { Name: 'other' } }), ['Secrets.key', 'Secrets.other'])
})

test('a service that controls its node has no free field, however a client spells that', () => {
  const Target = '/x'
  const controlling = [
    specWith({
      Mounts: [{ Type: 'bind', Source: '/var/run/docker.sock', Target, ReadOnly: true }],
    }),
    specWith({ Mounts: [{ Type: 'bind', Source: '/srv/engine/docker.sock/', Target }] }),
    specWith({ Mounts: [{ Source: '/etc', Target }] }),
    specWith({ Mounts: [{ Source: '/var/lib/docker/containers', Target, ReadOnly: true }] }),
    specWith({ CapabilityAdd: ['sys_admin'] }),
    specWith({}, { Networks: [{ Target: 'host' }] }),
    { ...stored, Labels: { 'mesh.container.privileged': 'true' } },
  ]
  const wanted = specWith({ Env: ['A=1'] })
  for (const spec of controlling) assert.ok(!isTakenOver(wanted, spec), JSON.stringify(spec))
  assert.ok(isTakenOver(wanted, specWith({ Mounts: [{ Source: '/srv/shop', Target }] })))
})
