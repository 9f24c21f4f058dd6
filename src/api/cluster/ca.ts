// Starts a root CA rotation from the `CAConfig` of a swarm update.
import { assert } from '../../../mesh/base/assert.ts'
import { generateId } from '../../../mesh/base/ids.ts'
import type { ClusterCa } from '../../../mesh/catalog/policy.ts'
import type { CatalogReader } from '../../../mesh/catalog/types.ts'
import { createRootCa, crossSign } from '../../../mesh/identity/certificate-authority.ts'
import {
  parseExternalRoot,
  type ExternalRoot,
  type ExternalRootError,
} from '../../../mesh/identity/external-root.ts'
import { beginRotation, type NextRoot } from '../../model/cluster/ca-rotation.ts'
import { meshPolicy } from '../../model/cluster/mesh-policy.ts'
import type { Cluster } from '../../model/docker.ts'
import type { ClusterView } from '../../model/observed.ts'
import { badRequest, conflict, notImplemented } from '../server/api-error.ts'
import type { ApiDeps } from '../server/deps.ts'

/** A request to rotate the root CA. */
export interface CaUpdate {
  readonly forceRotate: number
  /** The CA that the operator supplied, or null to generate one. */
  readonly externalCa: ExternalCa | null
}

/** The `CAConfig` fields that request a rotation. The certificate and key are never stored. */
const rotationFields = new Set(['ForceRotate', 'SigningCACert', 'SigningCAKey'])

/**
 * Reads a rotation request from a submitted swarm spec. Returns null if there is none.
 *
 * @throws ApiError 400 if the fields are malformed, or 501 for `ExternalCAs`.
 */
export function parseCaUpdate({ Spec }: Cluster, submitted: unknown): CaUpdate | null {
  const current = caConfigOf(Spec)
  const requested = caConfigOf(submitted)
  if (Array.isArray(requested['ExternalCAs']) && requested['ExternalCAs'].length > 0) {
    throw notImplemented(
      'an external CA server is not supported yet',
      'supply the CA certificate and key with --ca-cert and --ca-key',
    )
  }
  const certificatesPem = readPemField(requested, 'SigningCACert')
  const keyPem = readPemField(requested, 'SigningCAKey')
  const forceRotate = requested['ForceRotate'] ?? 0
  if (typeof forceRotate !== 'number' || !Number.isSafeInteger(forceRotate) || forceRotate < 0) {
    throw badRequest('invalid CAConfig.ForceRotate: expected a number')
  }
  if (certificatesPem === '' && keyPem === '') {
    const isUnchanged = forceRotate === 0 || forceRotate === (current['ForceRotate'] ?? 0)
    return isUnchanged ? null : { forceRotate, externalCa: null }
  }
  if (certificatesPem === '') throw badRequest('a signing CA key was given without its certificate')
  if (keyPem === '') throw badRequest('a signing CA certificate was given without its key')
  return { forceRotate, externalCa: { certificatesPem, keyPem } }
}

/** Returns the submitted spec without its rotation request, for comparison with the stored spec. */
export function withoutCaUpdate({ Spec }: Cluster, submitted: unknown): unknown {
  if (typeof submitted !== 'object' || submitted === null || !('CAConfig' in submitted)) {
    return submitted
  }
  const rest = Object.entries(caConfigOf(submitted)).filter(([name]) => !rotationFields.has(name))
  const { ForceRotate } = caConfigOf(Spec)
  const unchanged = ForceRotate === undefined ? {} : { ForceRotate }
  return { ...submitted, CAConfig: { ...Object.fromEntries(rest), ...unchanged } }
}

/**
 * Returns the cluster in the first phase of a CA rotation. The leader drives the later phases.
 *
 * @throws ApiError 409 if a rotation is in progress, or 400 if the supplied CA is invalid.
 */
export function withCaRotation(
  cluster: Cluster,
  update: CaUpdate,
  { view, deps }: { readonly view: ClusterView; readonly deps: ApiDeps },
): Cluster {
  if (cluster.CaRotation !== undefined) {
    throw conflict(
      'a root CA rotation is already in progress',
      'only one rotation can run at a time',
      'wait until RootRotationInProgress in GET /swarm is false',
    )
  }
  const nowMs = deps.clock.nowMs()
  const rotation = { id: generateId(deps.random), nowMs }
  const next = prepareNextRoot(update.externalCa, view.catalog, rotation)
  if ('refused' in next) throw badRequest(`invalid CA: ${next.refused}`)
  const CAConfig = { ...caConfigOf(cluster.Spec), ForceRotate: update.forceRotate }
  return beginRotation({ ...cluster, Spec: { ...cluster.Spec, CAConfig } }, next, nowMs)
}

function caConfigOf(spec: unknown): Readonly<Record<string, unknown>> {
  if (typeof spec !== 'object' || spec === null || !('CAConfig' in spec)) return {}
  const { CAConfig: fields } = spec
  return typeof fields === 'object' && fields !== null ? { ...fields } : {}
}

function readPemField(fields: Readonly<Record<string, unknown>>, name: string): string {
  const text = fields[name] ?? ''
  if (typeof text !== 'string') throw badRequest(`invalid CAConfig.${name}: expected PEM`)
  return text
}

/** A CA certificate chain and its key, supplied by the operator. */
interface ExternalCa {
  readonly certificatesPem: string
  readonly keyPem: string
}

/** Validates the supplied CA or generates one, and cross-signs it with the current CA. */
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
    crossPem: crossSign(currentSigner, signer.caCertificatePem, nowMs),
    keyPem: signer.caKeyPem,
  }
}

function generateRoot({ clusterId }: ClusterCa, nowMs: number): ExternalRoot {
  const signer = createRootCa(clusterId, nowMs)
  return { signer, rootPem: signer.caCertificatePem }
}
