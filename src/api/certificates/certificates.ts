// Handlers for `/mesh/certificates`. Only an export has a private key.
import { X509Certificate } from 'node:crypto'
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { hasOwnDefault, healthOfCertificate } from '#manager/health/certificate-rules.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { acceptedKeyTypes, hasKeyType, keyTypeName } from '#mesh/identity/key-types.ts'
import { readChain, splitCertificates } from '#mesh/identity/pem.ts'
import { keyGenerator, readKeyPair } from '#manager/acme/key-pairs.ts'
import { getBody, memoize } from '#model/catalog-object.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { orderFor, putOrder } from '#model/certificates/acme-order.ts'
import {
  reportCertificates,
  type CertificateReport,
} from '#model/certificates/certificate-report.ts'
import {
  certificateKind,
  certificatesOf,
  deleteCertificate,
  isFromStaging,
  isValidAt,
  isWorkingAt,
  putCertificate,
  wildcardOf,
  type CertificateView,
  type CertifiedKey,
  type StoredCertificate,
} from '#model/certificates/certificate.ts'
import { servedCertificate } from '#model/certificates/derive-credentials.ts'
import { accountKeyOf, replaceAccount } from '#model/certificates/edge-keys.ts'
import { forceOrder, isBackingOff } from '#model/certificates/order-machine.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, missing, notFound, ApiError } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'

const maxCertificates = 10_000
const maxPemLength = 64 * 1024

const newCertificate = z.strictObject({
  ChainPem: z.string().max(maxPemLength),
  KeyPem: z.string().max(maxPemLength),
  Source: z.enum(['own', 'imported']).default('own'),
  IsDefault: z.boolean().default(false),
})

const report = (context: ApiContext, catalog: CatalogReader): CertificateReport[] =>
  reportCertificates(
    catalog,
    demandOf({ ...context.localView(), catalog }),
    context.deps.clock.nowMs(),
  )

const describeKey = memoize(({ ChainPem }: CertifiedKey) => ({
  KeyType: keyTypeName(new X509Certificate(ChainPem).publicKey),
}))

function withKeyType(catalog: CatalogReader, found: CertificateReport): CertificateReport {
  const certificate = getBody(catalog, certificateKind, found.ID)
  return certificate === undefined ? found : { ...found, ...describeKey(certificate) }
}

export const listCertificates: ApiHandler<'GET /mesh/certificates'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const all = report(context, catalog)
  const hasDefault = hasOwnDefault(all)
  const nowMs = context.deps.clock.nowMs()
  const reports = await mapInSlices(all, (one) => ({
    ...withKeyType(catalog, one),
    Health: healthOfCertificate(one, hasDefault, nowMs),
  }))
  sendJson(request, 200, reports)
}

/**
 * Resolves a reference: an id, a name, an id prefix, or a name that a wildcard matches.
 *
 * @throws ApiError 404 if nothing matches, or 400 if several certificates do.
 */
function findReport(reports: readonly CertificateReport[], reference: string): CertificateReport {
  const name = reference.toLowerCase()
  const rules: ((one: CertificateReport) => boolean)[] = [
    ({ ID }) => ID === reference,
    ({ Names }) => Names.includes(name),
    ({ ID }) => ID.startsWith(reference),
    ({ Names }) => Names.includes(wildcardOf(name) ?? ''),
  ]
  const matches = rules.map((rule) => reports.filter(rule)).find(({ length }) => length > 0) ?? []
  const [first, second] = matches
  if (first === undefined) {
    const hint =
      'a name gets a certificate once it has a route, and `meshctl edge enable --acme-email ADDRESS` has run; see `meshctl cert ls`'
    throw missing(`certificate ${reference} not found`, undefined, hint)
  }
  if (second === undefined) return first
  const why = `it matches ${matches.map(({ ID, Source }) => `${ID} (${Source})`).join(', ')}`
  throw badRequest(`certificate ${reference} is ambiguous`, why, 'use the ID')
}

export const inspectCertificate: ApiHandler<'GET /mesh/certificates/{}'> = async (
  context,
  request,
) => {
  const { catalog } = await context.linearizableView()
  const found = withKeyType(catalog, findReport(report(context, catalog), request.reference))
  const ChainPem = certificatesOf(catalog).find(({ id }) => id === found.ID)?.body.ChainPem
  sendJson(request, 200, ChainPem === undefined ? found : { ...found, ChainPem })
}

/**
 * `GET /mesh/certificates/{id or name}/export`: responds with a certificate and its private key. A name
 * means the certificate that the edge serves for it.
 */
export const exportCertificate: ApiHandler<'GET /mesh/certificates/{}/export'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { reference } = request
  const { catalog } = await context.linearizableView()
  const nowMs = context.deps.clock.nowMs()
  const served = servedCertificate(catalog, reference.toLowerCase(), nowMs)
  const id = served?.id ?? findReport(report(context, catalog), reference).ID

  const found = certificatesOf(catalog).find((it) => it.id === id)?.body
  if (found === undefined || !isValidAt(found, nowMs)) {
    const why = found ? 'it has expired, or is not valid yet' : 'it has not been issued'
    throw conflict(`certificate ${reference} cannot be exported`, why, 'see `meshctl cert ls`')
  }
  const { Names, ChainPem, KeyPem, NotAfterMs } = found
  sendJson(request, 200, { Names, ChainPem, KeyPem, NotAfter: formatRfc3339(NotAfterMs) })
}

/**
 * `POST /mesh/certificates`: stores a certificate with its key. It replaces a certificate with the
 * same source and names.
 */
export const addCertificate: ApiHandler<'POST /mesh/certificates'> = async (context, request) => {
  context.requireManager()
  const { clock, random } = context.deps
  const input = await decodeBody(request, newCertificate, 'certificate')
  const { Source, IsDefault } = input

  const pair = readKeyPair(input.ChainPem, input.KeyPem)
  const what = 'the certificate cannot be used'
  if ('refused' in pair) throw badRequest(what, pair.refused)
  if (pair.Names.length === 0 && !IsDefault) {
    throw badRequest(what, 'it has no DNS name', 'add --default to serve it to all other clients')
  }
  if (pair.NotAfterMs <= clock.nowMs()) {
    const why = `it expired at ${formatRfc3339(pair.NotAfterMs)}`
    throw new ApiError({ status: 400, code: 'api/certificate-expired', what, why })
  }

  const ID = await retryOnContention(context, async ({ catalog }) => {
    const certificate = { ...pair, Source, ...(IsDefault && { IsDefault }) }
    requireChain(catalog, certificate, clock.nowMs())
    const { id, change } = putCertificate(catalog, certificate, generateId(random))
    refuseStaging(catalog, { id, body: certificate }, clock.nowMs())
    if (change.kind === 'create' && certificatesOf(catalog).length >= maxCertificates) {
      throw conflict(`the cluster can hold at most ${maxCertificates} certificates`)
    }
    await context.write([change])
    return id
  })
  sendJson(request, 201, { ID, Names: pair.Names, Warnings: keyTypeWarnings(pair) })
}

/**
 * Checks that a certificate of a staging CA neither overwrites a working one, nor becomes the default in
 * its place. Beside any other working certificate it does no harm, because that one is served.
 *
 * @throws ApiError 400 if it would.
 */
function refuseStaging(
  catalog: CatalogReader,
  added: Pick<CertificateView, 'id' | 'body'>,
  nowMs: number,
): void {
  if (!isFromStaging(added.body)) return
  const replaced = certificatesOf(catalog).filter(
    ({ id, body }) => id === added.id || (body.IsDefault && added.body.IsDefault),
  )
  if (!replaced.some(({ body }) => isWorkingAt(body, nowMs))) return

  throw new ApiError({
    status: 400,
    code: 'api/certificate-staging',
    what: 'the certificate cannot be used',
    why: 'it is from a staging CA, and would replace a working certificate',
  })
}

/** Whether a chain has the certificate that has signed its leaf. A self-signed leaf is its own issuer. */
function hasIssuer({ ChainPem }: CertifiedKey): boolean {
  const chain = readChain(ChainPem) ?? []
  return chain.some(({ publicKey }) => chain[0]?.verify(publicKey))
}

/**
 * Checks that a certificate without its chain takes no name from a certificate that has one. Browsers
 * may fetch what is missing, so an operator does not see that other clients fail.
 *
 * @throws ApiError 400 if it would.
 */
function requireChain(catalog: CatalogReader, added: StoredCertificate, nowMs: number): void {
  if (hasIssuer(added)) return
  const replaced = [
    ...added.Names.map((name) => servedCertificate(catalog, name, nowMs)),
    added.IsDefault ? certificatesOf(catalog).find(({ body }) => body.IsDefault) : undefined,
  ]
  const hasWorkingChain = (body: StoredCertificate): boolean =>
    isWorkingAt(body, nowMs) && splitCertificates(body.ChainPem).length > 1 && hasIssuer(body)
  if (!replaced.some((it) => it !== undefined && hasWorkingChain(it.body))) return

  throw badRequest(
    'the certificate cannot be used',
    `it lacks the certificate of its issuer ${quote(added.Issuer)}, and would replace a complete chain`,
    "add the file with the whole chain, such as fullchain.pem, or append the issuer's certificate",
  )
}

/** Warns of a key that common clients refuse. A name has one certificate, so those clients lose the site. */
function keyTypeWarnings({ ChainPem, Names }: CertifiedKey): string[] {
  const { publicKey } = new X509Certificate(ChainPem)
  if (hasKeyType(publicKey, acceptedKeyTypes.site)) return []
  const subject = Names[0] === undefined ? 'the certificate' : `the certificate for ${Names[0]}`
  const problem = `${subject} has a key of the type ${keyTypeName(publicKey)}, which many browsers and other clients refuse`
  return [`${problem}; to serve them, add a certificate with a P-384 or an RSA key`]
}

/** `POST /mesh/certificates/rotate-account`: replaces the ACME account. The certificates stay. */
export const rotateAccount: ApiHandler<'POST /mesh/certificates/rotate-account'> = async (
  context,
  request,
) => {
  context.requireManager()
  await retryOnContention(context, async ({ catalog }) => {
    if (accountKeyOf(catalog) === undefined) {
      throw conflict('the cluster has no ACME account', 'the edge has never been enabled')
    }
    await context.write([replaceAccount(catalog, keyGenerator)])
  })
  request.res.writeHead(204).end()
}

/** `DELETE /mesh/certificates/{id or name}`. A name that a route requests is ordered again. */
export const removeCertificate: ApiHandler<'DELETE /mesh/certificates/{}'> = async (
  context,
  request,
) => {
  const { reference } = request
  await retryOnContention(context, async ({ catalog }) => {
    const { ID, Names } = findReport(report(context, catalog), reference)
    const certificate = certificatesOf(catalog).find(({ id }) => id === ID)
    const isMeant = ID.startsWith(reference) || Names.includes(reference.toLowerCase())
    if (certificate === undefined || !isMeant) throw notFound('certificate', reference)
    await context.write([deleteCertificate(certificate)])
  })
  request.res.writeHead(204).end()
}

/** `POST /mesh/certificates/{id or name}/renew`: starts orders, and responds with their names. */
export const renewCertificate: ApiHandler<'POST /mesh/certificates/{}/renew'> = async (
  context,
  request,
) => {
  const { reference } = request
  const result = await retryOnContention(context, async ({ catalog }) => {
    const { Source, OrderedNames, LastError } = findReport(report(context, catalog), reference)
    const what = `certificate ${reference} cannot be renewed`
    if (Source === 'own') {
      throw conflict(what, 'it was not ordered by ACME', 'replace it with meshctl cert add')
    }
    if (OrderedNames.length === 0) throw conflict(what, LastError ?? 'no route requests it')

    const nowMs = context.deps.clock.nowMs()
    const Warnings: string[] = []
    const changes = OrderedNames.flatMap((name) => {
      const order = orderFor(catalog, name)
      const failure = order?.body.Failure
      // It is running, and a write would interrupt it.
      if (order !== undefined && !isBackingOff(failure, nowMs)) return []
      if (failure?.LimitedBy !== undefined) {
        Warnings.push(
          `the CA or the DNS provider accepts no order for ${name} before ${formatRfc3339(failure.RetryAtMs)}`,
        )
      }
      const id = order?.id ?? generateId(context.deps.random)
      return [putOrder(id, order?.version ?? null, forceOrder(name, order?.body))]
    })

    if (changes.length > 0) await context.write(changes)
    return { Names: OrderedNames, Warnings }
  })
  sendJson(request, 202, result)
}
