// Validates and merges the ACME part of the edge's settings.
import * as z from 'zod'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { canonicalIp, isLoopbackIp } from '#mesh/base/ip-address.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { readChain } from '#mesh/identity/pem.ts'
import { requiresBinding } from '#manager/acme/acme-session.ts'
import { bindingFormat, bindingIn } from '#model/certificates/account-binding.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import {
  challengeTypes,
  isBuiltInProvider,
  maxKnownNames,
  whyNoProvider,
  type AcmeDnsSettings,
  type AcmeSettings,
} from '#model/edge/acme-settings.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'

const maxCaLength = 64 * 1024
const maxDelayMs = 3600 * 1000
const directoryTimeoutMs = 5000
const bindingHint = `store the CA's ${bindingFormat} with meshctl secret create, and add --acme-eab-secret NAME`

const dnsSchema = z.strictObject({
  Provider: z.string(),
  Secret: z.string().min(1).max(64).exactOptional(),
  Endpoint: z.string().min(1).max(1024).exactOptional(),
  Resolvers: z
    .array(
      z
        .string()
        .refine(
          (text) => canonicalIp(parseHostPort(text)?.host ?? text) !== null,
          'must be IP[:PORT]',
        ),
    )
    .max(8)
    .exactOptional(),
  DelayMs: z.int().min(0).max(maxDelayMs).exactOptional(),
})

/** A change of the ACME settings. `Enabled: false` removes them all. */
export const acmeChangeSchema = z.strictObject({
  Email: z.email().exactOptional(),
  Directory: z.url({ protocol: /^https$/, error: 'must be an HTTPS URL' }).exactOptional(),
  CaPem: z
    .string()
    .max(maxCaLength)
    // Only the certificates are kept, in case the file also has a key.
    .transform((text) => (readChain(text) ?? []).map(String).join(''))
    .refine((chain) => chain !== '', 'must be certificates in PEM')
    .exactOptional(),
  Challenge: z.enum(challengeTypes).exactOptional(),
  Dns: dnsSchema.exactOptional(),
  Profile: z
    .string()
    .regex(/^[!-~]{1,128}$/, 'must be a name without spaces, such as shortlived')
    .exactOptional(),
  EabSecret: z.string().min(1).max(64).exactOptional(),
  /** Names on which a new DNS provider can be tried before a route requests them. It is not stored. */
  KnownNames: z.array(z.string().max(253)).max(maxKnownNames).default([]),
  Enabled: z.boolean().exactOptional(),
  Removed: z
    .array(z.enum(['Email', 'Directory', 'CaPem', 'Challenge', 'Dns', 'Profile', 'EabSecret']))
    .max(7)
    .default([]),
})

/**
 * Applies a change, which turns ACME on unless it only removes settings. `Dns` is replaced as a whole.
 *
 * @returns Undefined if ACME is off.
 * @throws ApiError 400 if the result cannot work.
 */
export function applyAcmeChange(
  current: AcmeSettings | undefined,
  change: z.infer<typeof acmeChangeSchema> | undefined,
  catalog: CatalogReader,
): AcmeSettings | undefined {
  if (change === undefined) return current
  const { Enabled, Removed, KnownNames: _, ...changed } = change
  const onlyRemoves = Removed.length > 0 && Object.keys(changed).length === 0
  const isEnabled = Enabled ?? (current !== undefined || !onlyRemoves)
  if (!isEnabled) return undefined

  const retained = Object.entries(current ?? {}).filter(
    ([name]) => !Removed.some((one) => one === name),
  )
  const acme: AcmeSettings = { ...Object.fromEntries(retained), ...changed }
  if (acme.Dns !== undefined) checkDns(acme.Dns, catalog)
  else if (acme.Challenge === 'dns-01') {
    throw badRequest('dns-01 needs a DNS provider', undefined, 'add --acme-dns PROVIDER')
  }
  if (changed.EabSecret !== undefined) checkBinding(changed.EabSecret, catalog)
  return acme
}

function checkBinding(secret: string, catalog: CatalogReader): void {
  if (bindingIn(catalog, secret) !== null) return
  const exists = dataByName(catalog, 'secret', secret) !== undefined
  // The value is not quoted, in case it is the credential itself.
  const state = exists ? `does not hold ${bindingFormat}` : 'does not exist'
  throw badRequest(`the secret for the external account binding ${state}`, undefined, bindingHint)
}

/**
 * Asks the CA that a change chooses whether it can work without a binding. A CA that does not answer
 * passes, and its orders then show their error.
 *
 * @throws ApiError 400 if the CA requires a binding, and the settings would have none.
 */
export async function checkDirectory(
  context: ApiContext,
  change: z.infer<typeof acmeChangeSchema> | undefined,
): Promise<void> {
  if (change === undefined) return
  const { catalog } = await context.linearizableView()
  const acme = applyAcmeChange(storedEdgeSettings(catalog).Acme, change, catalog)
  if (acme?.Directory === undefined || acme.EabSecret !== undefined) return

  const { clock } = context.deps
  using limit = deadline(clock, directoryTimeoutMs)
  if (!(await requiresBinding(acme, { clock, signal: limit.signal }))) return
  throw badRequest('the CA requires external account binding', undefined, bindingHint)
}

function checkDns(dns: AcmeDnsSettings, catalog: CatalogReader): void {
  const { Provider, Secret } = dns
  const nameError = whyNoProvider(Provider)
  if (nameError !== null) throw badRequest(`the DNS provider ${nameError}`)

  const subject = `the DNS provider ${Provider}`
  if (Secret === undefined && Provider !== 'webhook') {
    throw badRequest(`${subject} needs credentials`, undefined, 'add --acme-dns-opt secret=NAME')
  }
  const secret = dataByName(catalog, 'secret', Secret ?? '')
  if (Secret !== undefined && secret === undefined) {
    const hint =
      'store the credentials with meshctl secret create, and give the name of that secret'
    // The value is not quoted, in case it is the credential itself.
    throw badRequest(`the secret for ${subject} does not exist`, undefined, hint)
  }

  checkEndpoint(dns, subject)
}

function checkEndpoint({ Provider, Secret, Endpoint }: AcmeDnsSettings, subject: string): void {
  if (!isBuiltInProvider(Provider)) {
    if (Endpoint === undefined) return
    const hint = "put the provider's variable for it into the secret"
    throw badRequest(`${subject} has no option endpoint`, undefined, hint)
  }

  if (Endpoint === undefined) {
    if (Provider === 'cloudflare') return
    const hint = `add --acme-dns-opt endpoint=${Provider === 'webhook' ? 'URL' : 'HOST[:PORT]'}`
    throw badRequest(`${subject} needs an endpoint`, undefined, hint)
  }

  if (Provider === 'rfc2136') {
    if (/^[\w.-]+$/.test(parseHostPort(Endpoint)?.host ?? Endpoint)) return
    if (canonicalIp(parseHostPort(Endpoint)?.host ?? Endpoint) !== null) return
    throw badRequest(`the endpoint of ${subject} must be HOST[:PORT]`)
  }

  const url = URL.parse(Endpoint)
  if (url === null || !/^https?:$/.test(url.protocol) || url.search + url.hash !== '') {
    throw badRequest(`the endpoint of ${subject} must be an HTTP or HTTPS URL without a query`)
  }
  if (url.username + url.password !== '') {
    const hint = 'store USER:PASSWORD in a secret, and add --acme-dns-opt secret=NAME'
    throw badRequest(`the endpoint of ${subject} must not hold credentials`, undefined, hint)
  }
  const isLocal = url.hostname === 'localhost' || isLoopbackIp(url.hostname.replace(/[[\]]/g, ''))
  if (url.protocol === 'http:' && Secret !== undefined && !isLocal) {
    const why = 'the credentials would travel in clear'
    throw badRequest(`the endpoint of ${subject} must use HTTPS`, why)
  }
}
