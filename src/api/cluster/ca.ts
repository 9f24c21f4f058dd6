// Applies the `CAConfig` of `swarm init` and `swarm update`: root rotation and external CAs.
import { assert } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { JsonObject } from '#mesh/base/json.ts'
import type { ClusterCa, InitialRoot } from '#mesh/catalog/policy.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { createRootCa, crossSign } from '#mesh/identity/certificate-authority.ts'
import { checkCaServers, fetchCaCertificate } from '#mesh/identity/external-ca.ts'
import {
  parseExternalRoot,
  type ExternalRoot,
  type ExternalRootError,
} from '#mesh/identity/external-root.ts'
import { newKeyTypes, nodeKeyTypeUnder } from '#mesh/identity/key-types.ts'
import { readChain } from '#mesh/identity/pem.ts'
import { toJson } from '#model/catalog-object.ts'
import {
  beginRotation,
  caConfigOf,
  caServersOf,
  type CaConfig,
  type ExternalCaSetting,
  type NextRoot,
} from '#model/cluster/ca-rotation.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { nodesWithKeyType } from '#model/cluster/node-versions.ts'
import type { Cluster } from '#model/docker.ts'
import { listOf } from '#model/formats/words.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import type { ApiDeps } from '../server/deps.ts'
import type { SubmittedSwarmSpec } from './swarm-spec.ts'

type SubmittedCaConfig = NonNullable<SubmittedSwarmSpec['CAConfig']>

/** A CA certificate chain that the operator supplied. Its key is empty if a server holds it. */
interface ExternalCa {
  readonly certificatesPem: string
  readonly keyPem: string
}

interface CaUpdateContext {
  readonly view: ClusterView
  readonly deps: ApiDeps
}

/**
 * Returns the CA of a new cluster, or null to generate one, and the spec with its external CAs.
 *
 * @throws ApiError 400 if the CA is invalid, or if its certificate cannot be learnt securely.
 */
export async function initialCa(
  merged: JsonObject,
  { CAConfig: config = {} }: SubmittedSwarmSpec,
  clock: Clock,
): Promise<{ readonly spec: JsonObject; readonly root: InitialRoot | null }> {
  const { ForceRotate } = config
  const spec = ForceRotate ? withCaConfig(merged, { ForceRotate }) : merged
  const [server] = config.ExternalCAs ?? []
  let supplied = suppliedCaOf(config)
  if (supplied === null && server !== undefined) {
    const found = server.CACert || (await fetchCaCertificate(server.URL, clock))
    if (typeof found !== 'string') {
      throw badRequest(
        `cannot learn the certificate of the external CA at ${server.URL}`,
        found.refused,
        "name it with `meshctl swarm init --external-ca …,cacert=FILE`; Docker's CLI drops that field",
      )
    }
    supplied = { certificatesPem: found, keyPem: '' }
  }

  if (supplied === null) return { spec, root: null }
  const parsed = parseExternalRoot(supplied, clock.nowMs())
  if ('refused' in parsed) throw badRequest(`invalid CA: ${parsed.refused}`)
  const { rootPem, signer } = parsed
  const changed = withCaConfig(spec, { ExternalCAs: toSettings(config, rootPem) })
  const { caCertificatePem: signerPem, caKeyPem } = signer
  const servers = caServersOf(changed, [signerPem, rootPem])
  return { spec: changed, root: { rootPem, signerPem, caKeyPem, servers } }
}

/**
 * Stores the submitted external CAs, and starts a rotation if one is requested. The leader drives
 * its later phases. Servers are contacted only if something changes, so writing back a spec that
 * was read succeeds while they are down.
 *
 * @throws ApiError 409 if a rotation is in progress, or if a node cannot work with the CA. 400 if the supplied CA is invalid, or if
 *   the cluster would be left without a way to sign certificates.
 */
export async function updateCa(
  cluster: Cluster,
  { CAConfig: config }: SubmittedSwarmSpec,
  context: CaUpdateContext,
): Promise<{ readonly cluster: Cluster; readonly warnings: readonly string[] }> {
  if (config === undefined) return { cluster, warnings: [] }
  const current = caConfigOf(cluster.Spec)
  const supplied = suppliedCaOf(config)
  const { ForceRotate = 0 } = config
  if (supplied !== null || (ForceRotate !== 0 && ForceRotate !== current.ForceRotate)) {
    return rotate(cluster, config, supplied, context)
  }

  const { CaCertificatePem: rootPem, CaIntermediatePem } = cluster.CaRotation ?? cluster
  const keyPem = cluster.Secrets.NextCaKeyPem ?? cluster.Secrets.CaKeyPem
  const ExternalCAs = toSettings(config, rootPem)
  // Go clients omit an empty list. Without a key, that cannot be meant to remove the servers.
  const isOmitted = config.ExternalCAs === undefined && keyPem === ''
  if (isOmitted || jsonEqual(ExternalCAs, current.ExternalCAs ?? [])) {
    return { cluster, warnings: [] }
  }
  const Spec = withCaConfig(cluster.Spec, { ExternalCAs })
  const ca = { rootPem, signerPem: CaIntermediatePem ?? rootPem, keyPem }
  return { cluster: { ...cluster, Spec }, warnings: await checkServers(Spec, ca, context) }
}

async function rotate(
  cluster: Cluster,
  config: SubmittedCaConfig,
  supplied: ExternalCa | null,
  context: CaUpdateContext,
): ReturnType<typeof updateCa> {
  if (cluster.CaRotation !== undefined) {
    throw conflict(
      'a root CA rotation is already in progress',
      'only one rotation can run at a time',
      'wait until RootRotationInProgress in GET /swarm is false',
    )
  }

  const { view, deps } = context
  const nowMs = deps.clock.nowMs()
  const next = prepareNextRoot(supplied, view.catalog, { id: generateId(deps.random), nowMs })
  if ('refused' in next) throw badRequest(`invalid CA: ${next.refused}`)

  const ExternalCAs = toSettings(config, supplied ? next.rootPem : cluster.CaCertificatePem)
  const ForceRotate = config.ForceRotate ?? caConfigOf(cluster.Spec).ForceRotate ?? 0
  const Spec = withCaConfig(cluster.Spec, { ExternalCAs, ForceRotate })
  const warnings = await checkServers(Spec, next, context)
  return { cluster: beginRotation({ ...cluster, Spec }, next, nowMs), warnings }
}

/** Has the servers of a CA sign a test certificate. As in Swarm, only a CA without a key needs one. */
async function checkServers(
  spec: JsonObject,
  { rootPem, signerPem, keyPem }: Pick<NextRoot, 'rootPem' | 'signerPem' | 'keyPem'>,
  { view, deps }: CaUpdateContext,
): Promise<string[]> {
  const servers = caServersOf(spec, [signerPem, rootPem])
  if (servers.length === 0) {
    if (keyPem === '') {
      throw badRequest(
        'a signing CA certificate was given without its key',
        'no external CA signs with that certificate either',
        'add --ca-key or --external-ca',
      )
    }
    const unused = caConfigOf(spec).ExternalCAs ?? []
    return unused.map(
      ({ URL }) => `the external CA at ${URL} is not used: it is for another root CA`,
    )
  }

  const ca = { servers, signerPem, trustedPem: [rootPem] }
  const signingDeps = { clock: deps.clock, identity: deps.node.identity }
  const problem = await checkCaServers(ca, signingDeps)
  if (problem !== null && keyPem === '') {
    throw badRequest('there must be at least one valid, reachable external CA', problem)
  }

  // Nodes keep their keys, so the servers must also sign those that were made under an earlier root.
  const keyType = newKeyTypes.node
  const nodes =
    nodeKeyTypeUnder([rootPem]) === keyType ? [] : nodesWithKeyType(view.catalog, keyType)
  const keyProblem = nodes.length > 0 ? await checkCaServers(ca, signingDeps, keyType) : null
  if (keyProblem !== null) {
    throw conflict(
      `the external CA must sign the ${keyType} keys of ${listOf(nodes)}`,
      keyProblem,
      `first rotate to a temporary EC or RSA CA, not the external CA, with --ca-cert and --ca-key; let those nodes leave and join again, which gives them ${newKeyTypes.nodeUnderOtherRoot} keys; then repeat this command`,
    )
  }
  return problem === null ? [] : [`joins and renewals will fail: ${problem}`]
}

/**
 * Returns the signing certificate and key that a request supplies, or null. They are never stored
 * in the spec.
 */
function suppliedCaOf(config: SubmittedCaConfig): ExternalCa | null {
  const { SigningCACert: certificatesPem = '', SigningCAKey: keyPem = '' } = config
  if (certificatesPem !== '') return { certificatesPem, keyPem }
  if (keyPem !== '') throw badRequest('a signing CA key was given without its certificate')
  return null
}

/**
 * Converts the submitted external CAs to their stored form. An entry without a `CACert` gets
 * `defaultPem`. Any text other than certificates is dropped from a `CACert`.
 * Docker's CLI may omit it. See `test/findings/docker-swarm-init-drops-cacert.sh`.
 */
function toSettings(
  { ExternalCAs = [] }: SubmittedCaConfig,
  defaultPem: string,
): ExternalCaSetting[] {
  return ExternalCAs.map(({ URL, Options, CACert }) => {
    const pem = readChain(CACert || defaultPem)?.join('')
    if (!pem) throw badRequest(`invalid CA certificate of the external CA at ${URL}`)
    const hasOptions = Options !== undefined && Object.keys(Options).length > 0
    return { Protocol: 'cfssl', URL, ...(hasOptions && { Options }), CACert: pem }
  })
}

function withCaConfig(spec: JsonObject, change: CaConfig): JsonObject {
  const { ExternalCAs = [], ...others } = { ...caConfigOf(spec), ...change }
  return {
    ...spec,
    CAConfig: toJson({ ...others, ...(ExternalCAs.length > 0 && { ExternalCAs }) }),
  }
}

/** Validates the supplied CA or generates one, and cross-signs it if the current key is known. */
export function prepareNextRoot(
  externalCa: ExternalCa | null,
  catalog: CatalogReader,
  { id, nowMs }: { readonly id: string; readonly nowMs: number },
): NextRoot | ExternalRootError {
  const current = meshPolicy.clusterCa(catalog)
  assert(current !== null, 'the catalog of a manager contains the CA')
  const next =
    externalCa === null ? generateRoot(current, nowMs) : parseExternalRoot(externalCa, nowMs)
  if ('refused' in next) return next
  const { signer, rootPem } = next
  const { signerPem, caKeyPem } = current
  if (signer.caCertificatePem === signerPem) {
    return { refused: 'it is already the CA of this cluster' }
  }
  const currentSigner = { caCertificatePem: signerPem, caKeyPem }
  return {
    id,
    rootPem,
    signerPem: signer.caCertificatePem,
    crossPem: caKeyPem === '' ? '' : crossSign(currentSigner, signer.caCertificatePem, nowMs),
    keyPem: signer.caKeyPem,
  }
}

function generateRoot({ clusterId }: ClusterCa, nowMs: number): ExternalRoot {
  const signer = createRootCa(clusterId, nowMs)
  return { signer, rootPem: signer.caCertificatePem }
}
