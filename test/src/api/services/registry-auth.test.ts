import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  registryAuthOf,
  withAuthOfUpdate,
  withoutServiceAuth,
  withRegistryAuth,
} from '#api/services/registry-auth.ts'
import { listObjects } from '#api/server/lookup.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'
import { callApi, startApi, type ApiServer } from '#test/support/api-server.ts'

const encode = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('base64url')
const auth = encode({ username: 'mesh', password: 'secret' })

const spec: ServiceSpec = {
  Name: 'web',
  Labels: { PullOptions: 'mine' },
  TaskTemplate: { ContainerSpec: { Image: 'a', Labels: { PullOptions: 'mine' } } },
}

test('returns the header unchanged, treats empty credentials as none, and rejects malformed ones', () => {
  assert.equal(registryAuthOf(auth), auth)
  assert.equal(registryAuthOf(''), null)
  assert.equal(registryAuthOf(encode({})), null)
  assert.equal(registryAuthOf(encode(null)), null)
  assert.equal(registryAuthOf(encode({ username: '', password: '' })), null)
  for (const bad of ['%%%', encode('text'), encode([1]), 'e30x', 'a'.repeat(70_000)]) {
    assert.throws(() => registryAuthOf(bad), /X-Registry-Auth/, bad.slice(0, 20))
  }
})

const authOfUpdate = (
  header: string,
  from: string | null,
  old: Pick<Service, 'Spec'>,
): string | null =>
  withAuthOfUpdate(spec, header, from, old).spec.TaskTemplate.ContainerSpec.PullOptions
    ?.RegistryAuth ?? null

test('an update without credentials reuses those that registryAuthFrom selects', () => {
  const service = {
    Spec: withRegistryAuth(spec, 'now').spec,
    PreviousSpec: withRegistryAuth(spec, 'old').spec,
  }
  assert.equal(authOfUpdate(auth, null, service), auth)
  assert.equal(authOfUpdate('', null, service), 'now')
  assert.equal(authOfUpdate('', 'spec', service), 'now')
  assert.equal(authOfUpdate('', 'previous-spec', service), 'old')
  assert.equal(authOfUpdate('', 'previous-spec', { Spec: spec }), null)
  assert.throws(() => authOfUpdate('', 'nowhere', service), /registryAuthFrom/)
})

test('removes only the credentials from a service', () => {
  const stored = withRegistryAuth(spec, auth).spec
  assert.equal(stored.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth, auth)
  const service: Service = {
    Spec: stored,
    PreviousSpec: stored,
    Endpoint: {},
    SpecVersion: { Index: 1 },
  }
  const rendered = withoutServiceAuth(service)
  assert.deepEqual(rendered, { ...service, Spec: spec, PreviousSpec: spec })
})

/** Creates or updates the service `web`. Returns its stored credentials and the warnings. */
async function write(
  server: ApiServer,
  Image: string,
  { header, query = '' }: { readonly header?: string; readonly query?: string } = {},
): Promise<readonly [auth: string | undefined, warnings: string]> {
  const stored = () => listObjects(server.mesh.view().catalog, 'service')[0]
  const version = stored()?.version
  const { status, text, json } = await callApi(server.socketPath, {
    method: 'POST',
    path: version ? `/services/web/update?version=${version}&${query}` : '/services/create',
    body: { Name: 'web', TaskTemplate: { ContainerSpec: { Image } } },
    headers: header === undefined ? {} : { 'x-registry-auth': header },
  })
  assert.ok(status < 300, text)
  const { PullOptions } = stored()?.body.Spec.TaskTemplate.ContainerSpec ?? {}
  return [PullOptions?.RegistryAuth, (json as { Warnings: string[] | null }).Warnings?.join() ?? '']
}

test('empty credentials clear the stored ones, and a missing or empty header keeps them', async () => {
  await using server = await startApi()
  for (const empty of [{}, { username: '', password: '', serveraddress: 'ours.test' }]) {
    await write(server, 'ours.test/a:1', { header: auth })
    assert.deepEqual(await write(server, 'ours.test/b:2'), [auth, ''])
    assert.deepEqual(await write(server, 'ours.test/b:3', { header: '' }), [auth, ''])
    assert.deepEqual(await write(server, 'ours.test/b:3', { header: encode(empty) }), [
      undefined,
      'the stored registry credentials of web were removed, because you are not logged in to its registry',
    ])
    assert.deepEqual(await write(server, 'ours.test/b:4', { header: encode(empty) }), [
      undefined,
      '',
    ])
  }
})

test('stored credentials do not follow the image to another registry, and a rollback restores them', async () => {
  await using server = await startApi()
  for (const image of ['other.test/a', 'ours.test:5000/a', 'ours/a', 'ours.test']) {
    await write(server, 'ours.test/a', { header: auth })
    const [kept, warning] = await write(server, image)
    assert.equal(kept, undefined, image)
    assert.match(warning, /credentials are for ours.test, .* --with-registry-auth/)
    assert.equal((await write(server, image, { query: 'rollback=previous' }))[0], auth)
  }
  const query = 'registryAuthFrom=previous-spec'
  await write(server, 'other.test/a')
  assert.equal((await write(server, 'ours.test/a', { query }))[0], auth)
  await write(server, 'other.test/a')
  assert.equal((await write(server, 'third.test/a', { query }))[0], undefined)
})

test('credentials that name a registry are stored only for its images', async () => {
  await using server = await startApi()
  for (const [address, image, isStored] of [
    ['ours.test', 'other.test/a', false],
    ['ours.test', 'a', false],
    ['https://index.docker.io/v1/', 'ours.test/a', false],
    ['docker.io', 'Ours/a', false],
    ['https://index.docker.io/v1/', 'me/a:1', true],
    ['registry-1.docker.io', 'docker.io/me/a', true],
    ['https://Ours.test:443/v2/', 'ours.test/a', true],
    ['http://[::1]:5000', '[::1]:5000/a', true],
    ['', 'ours.test/a', true],
  ] as const) {
    const header = encode({ username: 'a', password: '???>>>', ServerAddress: address })
    const [stored, warning] = await write(server, image, { header })
    assert.deepEqual(
      [stored === header, warning === ''],
      [isStored, isStored],
      `${address} ${image}`,
    )
  }
})
