// Renders Docker's `TLSInfo` of the cluster and of its nodes. Docker's CLI compares the two, to show
// the progress of a CA rotation.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { caDigest } from '#mesh/identity/join-token.ts'
import { issuerOf, type Issuer } from '#mesh/identity/node-identity.ts'
import { keyDigest } from '#mesh/identity/pem.ts'
import { memoize } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { Cluster, NodeDescription, TlsInfo } from '#model/docker.ts'

/**
 * Renders the cluster's trust root and certificate issuer. During a CA rotation the issuer is already
 * the new CA, while the trust root is still the old one.
 */
export function renderTlsInfo({
  CaCertificatePem,
  CaIntermediatePem,
  CaRotation,
}: Cluster): TlsInfo {
  const current = CaIntermediatePem ?? CaCertificatePem
  const next = CaRotation?.CaIntermediatePem ?? CaRotation?.CaCertificatePem
  return toTlsInfo(CaCertificatePem, issuerOf(next ?? current))
}

/**
 * Replaces the digests in a node's description with the `TLSInfo` that they stand for. A CA that the
 * cluster no longer has is rendered as empty text, as for a node that has missed a rotation.
 */
export function withTlsInfo(stored: NodeDescription, catalog: CatalogReader): NodeDescription {
  const { TLSDigests: digests, ...description } = stored
  const cluster = clusterOf(catalog)?.body
  if (digests === undefined || cluster === undefined) return description

  const { roots, issuers } = casByDigest(cluster)
  const trustRoot = digests.TrustRoots.map((digest) => roots.get(digest) ?? '').join('')
  return { ...description, TLSInfo: toTlsInfo(trustRoot, issuers.get(digests.CertIssuer)) }
}

/** Indexes the cluster's current and next CA by the digests that nodes report. */
const casByDigest = memoize((cluster: Cluster) => {
  const cas = cluster.CaRotation === undefined ? [cluster] : [cluster, cluster.CaRotation]
  const roots = cas.map(({ CaCertificatePem }) => CaCertificatePem)
  const issuers = cas.map((ca) => issuerOf(ca.CaIntermediatePem ?? ca.CaCertificatePem))
  return {
    roots: new Map(roots.map((pem) => [caDigest(pem), pem])),
    issuers: new Map(issuers.map((issuer) => [keyDigest(issuer.publicKey), issuer])),
  }
})

const toTlsInfo = (TrustRoot: string, issuer: Issuer | undefined): TlsInfo => ({
  TrustRoot,
  CertIssuerSubject: Buffer.from(issuer?.subject ?? []).toString('base64'),
  CertIssuerPublicKey: Buffer.from(issuer?.publicKey ?? []).toString('base64'),
})
