// Has node certificates signed by an external CA that speaks cfssl's HTTP API (`/api/v1/cfssl/sign`).
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { request as httpsRequest, type RequestOptions } from 'node:https'
import { getCACertificates } from 'node:tls'
import * as z from 'zod'
import { assert } from '../base/assert.ts'
import { afterRunning, type Clock } from '../base/clock.ts'
import { nodeId } from '../base/ids.ts'
import { isLoopbackIp } from '../base/ip-address.ts'
import { tryParseJson } from '../base/json.ts'
import { errorMessage, MeshError } from '../base/mesh-error.ts'
import type { CaServer } from '../catalog/policy.ts'
import { issueChain, type IssuingCa, type LeafSubject } from './certificate-authority.ts'
import {
  createCertificateRequest,
  pkcs10Pem,
  verifyCertificateRequest,
  type VerifiedKeys,
} from './certificate-request.ts'
import * as der from './der.ts'
import { nodeKeyTypeUnder, type NodeKeyType } from './key-types.ts'
import { generateNodeKeys } from './keys.ts'
import { keyDigest } from './pem.ts'
import { isIssuedBy, verifyPeer } from './verify-peer.ts'

/**
 * Time limit for getting a certificate signed, shared among all CA servers. It is below the 6 s
 * that a node waits for a renewal.
 */
const timeoutMs = 5000
const maxResponseBytes = 64 * 1024
const maxReasonLength = 900

/** The certificate and key that a manager presents to a server that asks for them. */
export interface CaClientIdentity {
  readonly certificatePem: string
  readonly tlsKeyPem: string
}

interface SigningDeps {
  readonly clock: Clock
  readonly identity?: CaClientIdentity | undefined
}

/** The servers of a CA, the certificate that they must sign with, and the roots above it. */
interface ServedCa {
  readonly servers?: readonly CaServer[]
  readonly signerPem: string
  readonly trustedPem: readonly string[]
}

type Subject = LeafSubject & VerifiedKeys

/**
 * Issues a node's certificate, followed by the CA's chain. If the CA has servers, they are tried in
 * order. As in Swarm, its key is then not used, even if the cluster has it.
 *
 * @param sinceMs - See `issueCertificate`.
 * @throws MeshError `ca/unavailable`, with a `reason` for the operator.
 */
export async function signNodeCertificate(
  ca: IssuingCa & ServedCa,
  subject: Subject,
  deps: SigningDeps,
  sinceMs: number = deps.clock.nowMs(),
): Promise<string> {
  if (!ca.servers?.length && ca.caKeyPem !== '') {
    return issueChain(ca, subject, deps.clock.nowMs(), sinceMs)
  }
  const leaf = await signOnServers(ca, subject, deps, sinceMs)
  if (typeof leaf === 'string') return [leaf, ...ca.chainPem].join('')
  throw new MeshError({ code: 'ca/unavailable', reason: leaf.refused })
}

/**
 * Tests the external CA by requesting a certificate for a made-up node and cluster. Returns why
 * that fails, or null.
 *
 * @param keyType - The type of that node's key. The default is that of a new node under this CA.
 */
export async function checkCaServers(
  ca: ServedCa,
  deps: SigningDeps,
  keyType: NodeKeyType = nodeKeyTypeUnder(ca.trustedPem),
): Promise<string | null> {
  const keys = verifyCertificateRequest(createCertificateRequest(await generateNodeKeys(keyType)))
  assert('peerId' in keys, 'a freshly created CSR is valid')
  const id = '0'.repeat(25)
  const subject = { ...keys, node: nodeId(id), clusterId: id, role: 'worker' } as const
  const leaf = await signOnServers(ca, subject, deps, deps.clock.nowMs())
  return typeof leaf === 'string' ? null : leaf.refused
}

/**
 * Asks a server for its CA certificate. The answer becomes the cluster's root of trust, so it is
 * taken only over loopback, or over HTTPS from a server that this machine already trusts.
 */
export async function fetchCaCertificate(
  signUrl: string,
  clock: Clock,
): Promise<string | { readonly refused: string }> {
  const url = new URL('info', signUrl)
  const host = url.hostname.replace(/^\[(.*)\]$/, '$1')
  const isLocal = host === 'localhost' || isLoopbackIp(host)
  if (!isLocal && url.protocol !== 'https:') {
    return { refused: 'plain HTTP does not authenticate it' }
  }
  const tls = isLocal
    ? { rejectUnauthorized: false }
    : { ca: [...getCACertificates('default'), ...getCACertificates('system')] }
  return callServer(url, {}, { ...tls, timeoutMs, clock }).catch((error: unknown) => ({
    refused: errorMessage(error),
  }))
}

async function signOnServers(
  ca: ServedCa,
  subject: Subject,
  { clock, identity }: SigningDeps,
  sinceMs: number,
): Promise<string | { readonly refused: string }> {
  const { servers = [], signerPem, trustedPem } = ca
  const { node, clusterId, role, peerId, publicKey, pkcs10Proof } = subject
  if (servers.length === 0) {
    return { refused: 'the cluster has no CA key, and no external CA for it' }
  }

  // `verifyPeer` and `issuedAtMs` read these names. RFC 2606 reserves the domain.
  const issued = Math.floor(sinceMs / 1000)
  const names = [`${node}.${clusterId}.node`, `${peerId}.peer`, `${role}.role`, `${issued}.issued`]
  const body = {
    certificate_request: pkcs10Pem(publicKey, pkcs10Proof),
    hosts: names.map((name) => `${name}.meshd.invalid`),
    subject: { CN: node, names: [{ O: clusterId, OU: role }] },
  }
  const options = {
    ca: [...trustedPem, signerPem, ...getCACertificates('default')],
    ...(identity && { cert: identity.certificatePem, key: identity.tlsKeyPem }),
    timeoutMs: timeoutMs / servers.length,
    clock,
  }

  // Try the servers in order, until one returns a valid certificate.
  const problems: string[] = []
  for (const { url, profile, label } of servers) {
    try {
      const pem = await callServer(new URL(url), { ...body, profile, label }, options)
      const leaf = new X509Certificate(pem)
      const problem = checkLeaf(leaf, signerPem, subject, clock.nowMs())
      if (problem === null) return leaf.toString()
      problems.push(`${url} (${problem})`)
    } catch (error) {
      problems.push(`${url} (${errorMessage(error)})`)
    }
  }

  const reason = `the external CA did not sign the certificate: ${problems.join(', ')}`
  return { refused: reason.slice(0, maxReasonLength) }
}

function checkLeaf(
  leaf: X509Certificate,
  signerPem: string,
  { node, clusterId, role, peerId, publicKey }: Subject,
  nowMs: number,
): string | null {
  if (!isIssuedBy(leaf, new X509Certificate(signerPem))) {
    return "it signs with another CA than the cluster's; change that with swarm ca --rotate --ca-cert"
  }

  const peer = verifyPeer(leaf.raw, { caCertificatesPem: [signerPem], clusterId, nowMs })
  if ('refused' in peer) return peer.refused
  const isSameNode = peer.nodeId === node && peer.role === role && peer.peerId === peerId
  if (!isSameNode || peer.keyDigest !== keyDigest(publicKey)) return 'it signed other names or keys'

  const usages = (leaf.keyUsage as readonly string[] | undefined) ?? null
  const isUsable = [der.oids.serverAuth, der.oids.clientAuth].every(
    (id) => usages?.includes(id) ?? true,
  )
  return isUsable ? null : 'its profile must allow "server auth" and "client auth"'
}

const responseSchema = z.object({
  result: z.object({ certificate: z.string() }).nullish(),
  errors: z.array(z.object({ message: z.string() })).nullish(),
})

/** Posts one request, and returns the certificate of the response. */
async function callServer(
  url: URL,
  body: object,
  { clock, timeoutMs: limitMs, ...tls }: RequestOptions & { clock: Clock; timeoutMs: number },
): Promise<string> {
  const send = url.protocol === 'https:' ? httpsRequest : httpRequest
  const headers = { 'content-type': 'application/json' }
  const request = send(url, { ...tls, method: 'POST', headers, agent: false })
  const cancel = afterRunning(clock, limitMs, () =>
    request.destroy(new Error('no response in time')),
  )

  try {
    // After the response has begun, its stream reports an error.
    request.on('error', () => {}).end(JSON.stringify(body))
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    let text = ''
    for await (const chunk of response.setEncoding('utf8')) {
      text += String(chunk)
      if (text.length > maxResponseBytes) throw new Error('the response is too large')
    }

    const { result, errors } = responseSchema.safeParse(tryParseJson(text)).data ?? {}
    if (result) return result.certificate
    throw new Error(errors?.[0]?.message ?? `status ${response.statusCode}, and no certificate`)
  } finally {
    cancel()
    request.destroy()
  }
}
