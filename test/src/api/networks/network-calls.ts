// Requests that the tests of the network API share.
import assert from 'node:assert/strict'
import type { NetworkAddress, ServiceSpec } from '#model/docker.ts'
import type { ApiReply, ApiServer } from '#test/support/api-server.ts'
import { errorTextOf } from '../error-text.ts'

/** Requests an overlay network, with a subnet if one is given. */
export const postNetwork = (server: ApiServer, Name: string, Subnet?: string, fields = {}) =>
  server.call('POST', '/networks/create', {
    Name,
    Driver: 'overlay',
    ...(Subnet !== undefined && { IPAM: { Config: [{ Subnet }] } }),
    ...fields,
  })

/** Creates an overlay network, and returns its id. */
export async function addNetwork(...args: Parameters<typeof postNetwork>): Promise<string> {
  const { status, text, json } = await postNetwork(...args)
  assert.equal(status, 201, text)
  return (json as { Id: string }).Id
}

/** A service spec on the given networks. */
export const specOn = (Name: string, targets: readonly string[], fields = {}) => ({
  Name,
  TaskTemplate: {
    ContainerSpec: { Image: 'img:1' },
    Networks: targets.map((Target) => ({ Target })),
  },
  ...fields,
})

/** Requests a service on the given networks. */
export const postService = (server: ApiServer, ...spec: Parameters<typeof specOn>) =>
  server.call('POST', '/services/create', specOn(...spec))

/** The fields of a service response that these tests read. */
interface NetworkedService {
  readonly Version: { readonly Index: number }
  readonly Spec: ServiceSpec
  readonly Endpoint: { readonly VirtualIPs?: readonly NetworkAddress[] }
}

/** Inspects a service. */
export const serviceOf = async (server: ApiServer, name: string): Promise<NetworkedService> =>
  (await server.call('GET', `/services/${name}`)).json as NetworkedService

/** Asserts the status of an error response, and that its texts match. */
export function assertError({ status, json }: ApiReply, expected: number, pattern: RegExp): void {
  assert.match(errorTextOf(json), pattern)
  assert.equal(status, expected)
}
