// Handlers for `/mesh/users`. The client generates its key, so the cluster never sees it.
import { createPublicKey, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import {
  createRootCa,
  earliestExpiryMs,
  issueTlsCertificate,
} from '#mesh/identity/certificate-authority.ts'
import { acceptedKeyTypes, hasKeyType, newKeyTypes } from '#mesh/identity/key-types.ts'
import { deleteChange, getBody, nameClaim, toJson } from '#model/catalog-object.ts'
import {
  roleFlagsOf,
  userBody,
  userCaOf,
  userCaRef,
  userRoles,
  type User,
  type UserCa,
} from '#model/cluster/user.ts'
import type { CallerIdentity } from '#model/cluster/watch.ts'
import type { ApiUser } from '#model/responses/extensions.ts'
import { managersOf, nodesOf } from '#model/node.ts'
import { findNodeControl } from '#model/host-access.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { declaresRoutes } from '#model/cluster/edge.ts'
import type { ServiceView } from '#model/service.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, notFound } from '../server/api-error.ts'
import type { Caller } from '../server/deps.ts'
import { decodeBody } from '../server/decode.ts'
import { createOrUpdate } from '../server/lookup.ts'
import { apiAddress } from '../server/render.ts'
import { sendJson } from '../server/request-context.ts'
import { ReleaserScope } from '../server/releaser-scope.ts'
import { isDnsName } from './user-listener.ts'
import { folderIdentityOf } from '#platform/runtime/folder-identity.ts'

const maxUsers = 1000
const maxHosts = 100
const maxStacks = 100
const yearSeconds = 365 * 24 * 3600

const requestSchema = z.object({
  Name: z.string().regex(/^[a-zA-Z0-9][\w.@-]{0,63}$/, 'must be 1 to 64 letters, digits or ._@-'),
  Role: z.enum(userRoles),
  Stacks: z
    .array(z.string().regex(/^\w[\w.-]{0,62}$/, 'must be the name of a stack'))
    .max(maxStacks)
    .default([]),
  PublicKeyPem: z.string().max(4096),
  ValiditySeconds: z
    .int()
    .min(1)
    .max(20 * yearSeconds)
    .default(yearSeconds),
  Hosts: z
    .array(
      z
        .string()
        .refine(
          (host) => isIP(host) !== 0 || isDnsName(host),
          'must be a DNS name or an IP address, without a port',
        ),
    )
    .default([]),
})

export const listUsers: ApiHandler<'GET /mesh/users'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  sendJson(request, 200, usersOf(catalog))
}

/**
 * `POST /mesh/users/create`: adds a user, or a further certificate of an existing one, and responds with
 * the certificate. Earlier ones stay valid, so that a client can change over without a gap.
 */
export const createUser: ApiHandler<'POST /mesh/users/create'> = async (context, request) => {
  context.requireManager()
  const { node, clock, random } = context.deps
  const { clusterId } = node
  const wanted = await decodeBody(request, requestSchema, 'user')
  const grant = grantOf(wanted)
  const publicKey = parsePublicKey(wanted.PublicKeyPem)

  const result = await retryOnContention(context, async ({ catalog }) => {
    const nowMs = clock.nowMs()
    const existing = findUsers(catalog, wanted.Name)
    const { Name } = existing[0] ?? wanted
    checkRenewal(existing, grant)
    const valid = existing.filter(({ ExpiresAt }) => Date.parse(ExpiresAt) > nowMs)
    const expired = existing.filter((user) => !valid.includes(user))
    if (catalog.list('user').length - expired.length >= maxUsers) {
      throw conflict(`a cluster can have at most ${maxUsers} certificates of users`)
    }

    const ca = withHosts(usableCa(catalog, clusterId, nowMs), wanted.Hosts)
    const notAfterMs = nowMs + wanted.ValiditySeconds * 1000
    const CertificatePem = issueTlsCertificate(
      { caCertificatePem: ca.CertificatePem, caKeyPem: ca.KeyPem },
      { clusterId, commonName: Name, publicKey, hosts: null, notAfterMs },
      nowMs,
    )
    const { fingerprint256: Fingerprint, validToDate } = new X509Certificate(CertificatePem)
    const CreatedAt = new Date(nowMs).toISOString()
    const user: User = {
      Name,
      ...grant,
      Fingerprint,
      CreatedAt,
      ExpiresAt: validToDate.toISOString(),
    }

    const object = {
      kind: 'user',
      id: generateId(random),
      // Each write also replaces the CA at its version, which keeps concurrent ones apart.
      claims: existing.length === 0 ? [nameClaim('user', Name)] : [],
      body: toJson(user),
    }
    const putCa = createOrUpdate(catalog, { ...userCaRef, claims: [], body: toJson(ca) })
    await context.write([...expired.map(deletionOf), { kind: 'create', object }, putCa])

    const Managers = managersOf(catalog).map(({ body }) => apiAddress(body))
    const Earlier = valid.map(({ ID, ExpiresAt }) => ({ ID, ExpiresAt }))
    const pems = { CertificatePem, CaCertificatePem: ca.CertificatePem }
    const Warnings = grant.Stacks && releaserWarnings(catalog, grant.Stacks)
    return { ID: object.id, ...user, ...pems, Managers, Earlier, ...(Warnings && { Warnings }) }
  })
  sendJson(request, 201, result)
}

/** What a user may do. */
type UserGrant = Pick<User, 'Role' | 'Stacks'>

/**
 * Returns the role and the stacks of a request as they are stored.
 *
 * @throws ApiError 400 for a releaser without stacks, and for stacks with another role.
 */
function grantOf({ Role, Stacks }: Required<UserGrant>): UserGrant {
  if (Role === 'releaser') {
    if (Stacks.length > 0) return { Role, Stacks: [...new Set(Stacks)].sort() }
    throw badRequest('a releaser needs a stack', undefined, 'add --stack NAME')
  }
  if (Stacks.length === 0) return { Role }
  throw badRequest(
    `the role ${Role} cannot be confined to a stack`,
    undefined,
    'use --role releaser',
  )
}

/**
 * Checks that a further certificate of an existing user has that user's role and stacks.
 *
 * @throws ApiError 409 if the user exists with another role or other stacks.
 */
function checkRenewal([user]: readonly ApiUser[], { Role, Stacks }: UserGrant): void {
  if (user === undefined || (user.Role === Role && jsonEqual(user.Stacks, Stacks))) return
  throw conflict(
    `user ${user.Name} already exists`,
    user.Role === Role ? 'it has other stacks' : `it has the role ${user.Role}`,
    `renew its certificate with ${roleFlagsOf(user)}, or run \`meshctl user rm ${user.Name}\` first`,
  )
}

/** Warns of what a new releaser cannot deploy, and of the nodes on which nothing confines its commands. */
function releaserWarnings(catalog: CatalogReader, stacks: readonly string[]): string[] {
  const warnings: string[] = []
  for (const stack of stacks) {
    const { services } = new ReleaserScope(catalog, [stack])
    if (services.length === 0) {
      warnings.push(
        `stack ${stack} has no services, and a releaser creates none; deploy it once yourself`,
      )
    }
    for (const service of services) {
      const { name, body } = service
      const control = findNodeControl(body.Spec)
      if (control !== null) {
        warnings.push(`a releaser cannot change ${name}, which controls its node with ${control}`)
      } else if (canForgeOnTaskBridge(catalog, service)) {
        warnings.push(
          `${name} shares a bridge of its node with other stacks, and could intercept their traffic; deploy it with \`cap_drop: [NET_RAW]\``,
        )
      }
    }
  }

  if (nodesOf(catalog).some(({ runtime }) => runtime === 'process')) {
    warnings.push('on nodes with the `process` runtime, no container confines what a releaser runs')
  }
  return warnings
}

/**
 * Whether a service's tasks may join a bridge that all stacks of a node share, and can send false ARP
 * there. No file shows that bridge; see `needsTaskBridge`.
 */
function canForgeOnTaskBridge(catalog: CatalogReader, service: ServiceView): boolean {
  const { networks, overlayIds, settings } = service.template
  if (namesNetRaw(settings.CapabilityDrop) && !namesNetRaw(settings.CapabilityAdd)) return false
  if (overlayIds.some((id) => getBody(catalog, 'network', id)?.Spec.Internal !== true)) return false
  return networks.length === 0 || service.ports.length > 0 || declaresRoutes(service.labels)
}

const namesNetRaw = (capabilities: readonly string[] = []): boolean =>
  capabilities.some((name) => /^(?:CAP_)?(?:NET_RAW|ALL)$/i.test(name))

/**
 * `DELETE /mesh/users/{name or id}`: a name revokes all certificates of a user, and an id only one. Every
 * manager then closes their connections.
 */
export const removeUser: ApiHandler<'DELETE /mesh/users/{}'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  const byId = usersOf(catalog).filter(({ ID }) => ID === request.reference)
  const users = byId.length > 0 ? byId : findUsers(catalog, request.reference)
  if (users.length === 0) throw notFound('user', request.reference)
  await context.write(users.map(deletionOf))
  request.res.writeHead(204).end()
}

const deletionOf = ({ ID }: ApiUser): Change => deleteChange('user', ID, null)

const usersOf = (catalog: CatalogReader): ApiUser[] =>
  catalog.list('user').map((object) => ({ ID: object.id, ...userBody(object) }))

const findUsers = (catalog: CatalogReader, name: string): ApiUser[] =>
  usersOf(catalog).filter(({ Name }) => Name.toLowerCase() === name.toLowerCase())

function parsePublicKey(pem: string): Uint8Array {
  const key = orNull(() => createPublicKey(pem))
  if (key !== null && hasKeyType(key, acceptedKeyTypes.user)) {
    return key.export({ type: 'spki', format: 'der' })
  }
  const types = acceptedKeyTypes.user.join(' or ')
  throw badRequest(`invalid user: PublicKeyPem must be a ${types} public key`)
}

/**
 * Returns the CA of users, or a new CA if the cluster has no user or the CA has expired. Removing all users
 * is thus the way to replace a CA whose key a compromised manager has seen.
 */
function usableCa(catalog: CatalogReader, clusterId: string, nowMs: number): UserCa {
  const ca = userCaOf(catalog)
  const isInUse = ca !== undefined && catalog.list('user').length > 0
  if (isInUse && earliestExpiryMs([ca.CertificatePem]) > nowMs) return ca

  const { caCertificatePem, caKeyPem } = createRootCa(
    clusterId,
    nowMs,
    'meshd user authority',
    newKeyTypes.user,
  )
  return { CertificatePem: caCertificatePem, KeyPem: caKeyPem, Hosts: ca?.Hosts ?? [] }
}

function withHosts(ca: UserCa, added: readonly string[]): UserCa {
  const Hosts = [...new Set([...ca.Hosts, ...added.map((host) => host.toLowerCase())])]
  if (Hosts.length <= maxHosts) return { ...ca, Hosts }
  throw conflict(`the managers' certificates can have at most ${maxHosts} extra names`)
}

/**
 * `GET /mesh/whoami`: the caller's name and role. It needs no quorum.
 *
 * @throws ApiError 503 on a worker.
 */
export const inspectCaller: ApiHandler<'GET /mesh/whoami'> = async (context, request) => {
  context.requireManager()
  const identity = identityOf(request.caller, context.localView().catalog)
  const folder = request.query.get('folder')
  if (!folder || identity.Role !== 'admin') return sendJson(request, 200, identity)

  const Folder = { NodeID: context.deps.node.self, Identity: await folderIdentityOf(folder) }
  sendJson(request, 200, { ...identity, Folder })
}

function identityOf(caller: Caller, catalog: CatalogReader): CallerIdentity {
  if (caller.kind === 'peer') return { User: `(node ${caller.node})`, Role: 'admin' }
  if (caller.kind !== 'user') return { User: '(socket)', Role: 'admin' }
  const object = catalog.get('user', caller.id)
  if (object === undefined) throw notFound('user', caller.id)
  const { Name: User, Role } = userBody(object)
  return { User, Role }
}
