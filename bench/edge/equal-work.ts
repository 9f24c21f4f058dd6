import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:tls'
import { getOver } from '#test/support/http.ts'
import { echoedFields } from '../ingress/nginx.ts'
import type { ProxyUnderTest } from '../ingress/proxy-under-test.ts'
import { loadedHost } from './edge-proxies.ts'

/**
 * Sends each proxy a request with forged forwarding fields and a path that is not normal.
 *
 * @throws Error unless the backend gets the same path and fields from both.
 */
export async function verifyEqualWork(ours: ProxyUnderTest, theirs: ProxyUnderTest): Promise<void> {
  assert.equal(await echoOf(theirs), await echoOf(ours), `${theirs.name} does the work of meshd`)
}

async function echoOf({ addresses }: ProxyUnderTest): Promise<string> {
  const { hostname, port } = new URL(`https://${addresses.http}`)
  const target = { host: hostname, port: Number(port), servername: loadedHost }
  const socket = connect({ ...target, rejectUnauthorized: false })
  await once(socket, 'secureConnect')
  const forged = Object.fromEntries(echoedFields.map((name) => [name, 'forged']))
  const path = '/echo//a/./b/../%7e%c3%a4'
  const { status, body } = await getOver(socket, { ...forged, host: loadedHost }, 10_000, path)
  assert.equal(status, 200)
  return body.replace(/^(x-request-id: )[\da-f]+-[\da-f]+$/im, '$1')
}
