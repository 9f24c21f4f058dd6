import assert from 'node:assert/strict'
import type { IncomingMessage } from 'node:http'
import { test } from 'node:test'
import {
  registryAuthOf,
  registryAuthOfUpdate,
  withoutServiceAuth,
  withRegistryAuth,
} from '#api/services/registry-auth.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'

const encode = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('base64url')
const auth = encode({ username: 'mesh', password: 'secret' })
const requestWith = (header?: string): IncomingMessage =>
  ({
    headers: header === undefined ? {} : { 'x-registry-auth': header },
  }) as unknown as IncomingMessage

const spec: ServiceSpec = {
  Name: 'web',
  Labels: { PullOptions: 'mine' },
  TaskTemplate: { ContainerSpec: { Image: 'a', Labels: { PullOptions: 'mine' } } },
}

test('returns the header unchanged, treats empty credentials as none, and rejects malformed ones', () => {
  assert.equal(registryAuthOf(requestWith(auth)), auth)
  assert.equal(registryAuthOf(requestWith()), null)
  assert.equal(registryAuthOf(requestWith('')), null)
  assert.equal(registryAuthOf(requestWith(encode({}))), null)
  assert.equal(registryAuthOf(requestWith(encode({ username: '', password: '' }))), null)
  for (const bad of ['%%%', encode('text'), encode([1]), 'e30x', 'a'.repeat(70_000)]) {
    assert.throws(() => registryAuthOf(requestWith(bad)), /X-Registry-Auth/, bad.slice(0, 20))
  }
})

test('an update without credentials reuses those that registryAuthFrom selects', () => {
  const service = {
    Spec: withRegistryAuth(spec, 'now'),
    PreviousSpec: withRegistryAuth(spec, 'old'),
  }
  assert.equal(registryAuthOfUpdate(requestWith(auth), null, service), auth)
  assert.equal(registryAuthOfUpdate(requestWith(), null, service), 'now')
  assert.equal(registryAuthOfUpdate(requestWith(), 'spec', service), 'now')
  assert.equal(registryAuthOfUpdate(requestWith(), 'previous-spec', service), 'old')
  assert.equal(registryAuthOfUpdate(requestWith(), 'previous-spec', { Spec: spec }), null)
  assert.throws(() => registryAuthOfUpdate(requestWith(), 'nowhere', service), /registryAuthFrom/)
})

test('removes only the credentials from a service', () => {
  const stored = withRegistryAuth(spec, auth)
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
