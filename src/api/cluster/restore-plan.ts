import type { Json } from '#mesh/base/json.ts'
import type { CatalogReader, Change, NewObject, StoredObject } from '#mesh/catalog/types.ts'
import { targetKind } from '#model/backup/target.ts'
import { deleteChange, getBody, toJson, typedBody } from '#model/catalog-object.ts'
import { withNewSpec, type SpecVersioned } from '#model/cluster/spec-version.ts'
import type { Service } from '#model/docker.ts'
import { withNextExecution } from '#model/jobs/job.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isInternalKind, kindsWhere } from '#model/kinds.ts'
import { serviceClaims, serviceView, servingOf } from '#model/service.ts'
import { splitIntoBatches } from '#model/transactions.ts'
import { volumesNamed } from '#model/volumes/volume.ts'
import { planReleases, releaseKinds } from './restore-releases.ts'
import type { ClusterSnapshot } from './snapshot-file.ts'

/** The kinds that a restore creates and deletes, besides `releaseKinds`. It never adds or removes a node. */
export const restoredKinds = kindsWhere(({ snapshot }) => snapshot === 'restored').filter(
  (kind) => !releaseKinds.includes(kind),
)

const addedKinds = kindsWhere(({ snapshot }) => snapshot === 'added')

/** The writes of a restore, and the names of the objects that are reported to the operator. */
export interface RestorePlan {
  /** The changes, grouped into transactions that must be written in this order. */
  readonly batches: readonly (readonly Change[])[]
  readonly created: readonly string[]
  readonly updated: readonly string[]
  readonly removed: readonly string[]
  /** The names of nodes in the snapshot that are no longer members and must join again. */
  readonly missingNodes: readonly string[]
}

/**
 * Computes the changes that make the catalog match a snapshot. Changes that free names and ports
 * come first, so that no batch conflicts with an existing claim.
 */
export function planRestore(
  catalog: CatalogReader,
  snapshot: ClusterSnapshot,
  { clusterId, nowMs }: { readonly clusterId: string; readonly nowMs: number },
): RestorePlan {
  const saved = snapshot.objects.filter(isRestored).map((one) => withCurrentAddresses(one, catalog))
  const isSameCluster = snapshot.clusterId === clusterId
  const nodes = snapshot.objects.filter(({ kind }) => kind === 'node')
  const removals = restoredKinds.flatMap((kind) => removalsOf(kind, catalog, saved))
  const additions = snapshot.objects.flatMap((object) =>
    additionOf(
      withHomeName(isSameCluster ? object : withoutWrites(object), nodes, catalog),
      catalog,
    ),
  )

  const creations: Change[] = []
  const updates: Change[] = []
  const freedClaims: Change[] = []
  for (const object of saved) {
    const existing = catalog.get(object.kind, object.id)
    const restored = withNewVersion(object, catalog, nowMs)
    if (existing === undefined) creations.push({ kind: 'create', object: restored })
    else if (!isSame(existing, object)) {
      updates.push(update(restored))
      if (existing.claims.some((claim) => !object.claims.includes(claim))) {
        freedClaims.push(releaseClaims(existing, object))
      }
    }
  }

  // The cluster and its nodes stay, and get only their saved settings.
  for (const object of snapshot.objects) {
    const existing = catalog.get(object.kind, object.kind === 'cluster' ? clusterId : object.id)
    if (existing === undefined) continue
    const { kind, id, claims } = existing
    const body = restoreSettings(existing, object, isSameCluster)
    if (jsonEqual(body, existing.body)) continue
    updates.push(update({ kind, id, claims, body: toJson(withNewSpec(body as SpecVersioned)) }))
  }

  const releases = planReleases(catalog, snapshot.objects, nowMs)
  const afterServices = creations.findLastIndex(isOfService) + 1
  const steps = [
    additions,
    releases.first,
    [...releases.removals, ...removals],
    freedClaims,
    updates,
    creations.toSpliced(afterServices, 0, ...releases.creations),
    releases.last,
  ]

  return {
    batches: steps.flatMap(splitIntoBatches),
    created: describeChanges(catalog, [...additions, ...creations]),
    updated: describeChanges(catalog, updates),
    removed: describeChanges(catalog, removals),
    missingNodes: nodes.filter(({ id }) => catalog.get('node', id) === undefined).map(nameOfNode),
  }
}

const isOfService = (change: Change): boolean =>
  change.kind !== 'delete' && change.object.kind === 'service'

/** Names the changed objects that an operator knows. The versions of a secret share one name. */
function describeChanges(catalog: CatalogReader, changes: readonly Change[]): string[] {
  const names = changes
    .flatMap((it) =>
      it.kind === 'delete' ? (catalog.get(it.ref.kind, it.ref.id) ?? []) : it.object,
    )
    .filter(({ kind }) => !isInternalKind(kind))
    .map(describeObject)
  return [...new Set(names)].sort()
}

function describeObject(object: NewObject): string {
  const { kind, id, body } = object
  if (kind === 'cluster' || kind === 'edge') return `the settings of the ${kind}`
  if (kind === 'node') return `node ${nameOfNode(object)}`
  const { Spec, Name, Names } = body as {
    Spec?: { Name?: string }
    Name?: string
    Names?: string[]
  }
  return `${kind} ${Spec?.Name ?? Name ?? Names?.join(',') ?? id}`
}

/**
 * Returns the creation of a saved object that a restore only adds, such as a volume, unless the
 * cluster has the object or a successor. Additions are written first, so that no restored service
 * starts before its volumes have their homes.
 */
function additionOf(saved: NewObject, catalog: CatalogReader): Change[] {
  if (!addedKinds.includes(saved.kind) || catalog.get(saved.kind, saved.id) !== undefined) return []
  if (saved.claims.some((claim) => catalog.holder(claim) !== undefined)) return []
  if (saved.kind !== 'volume') return [{ kind: 'create', object: saved }]
  const { Transfer: _outdated, StackRestore: _ended, ...volume } = typedBody('volume', saved)
  // A volume that was removed and created again has a newer home.
  const hasSuccessor = volumesNamed(catalog, volume.Name).some(
    ({ home, body }) =>
      home === volume.Home || body.Services.some((name) => volume.Services.includes(name)),
  )
  return hasSuccessor
    ? []
    : [{ kind: 'create', object: { ...saved, body: toJson({ ...volume, IsRestored: true }) } }]
}

/** Gives a saved volume the name of its home, if this cluster lacks that node. */
function withHomeName(
  saved: NewObject,
  nodes: readonly NewObject[],
  catalog: CatalogReader,
): NewObject {
  if (saved.kind !== 'volume') return saved
  const volume = typedBody('volume', saved)
  const home = nodes.find(({ id }) => id === volume.Home)
  if (home === undefined || catalog.get('node', home.id) !== undefined) return saved
  const RemovedHome = { ID: home.id, Name: nameOfNode(home) }
  return { ...saved, body: toJson({ ...volume, RemovedHome }) }
}

/**
 * Marks a saved backup target as read-only, and returns any other object unchanged. A copy of a
 * cluster, such as one for staging, must not add its backups to the original's.
 */
function withoutWrites(saved: NewObject): NewObject {
  if (saved.kind !== targetKind) return saved
  return { ...saved, body: toJson({ ...typedBody(targetKind, saved), IsReadOnly: true }) }
}

const isRestored = ({ kind }: NewObject): boolean => restoredKinds.includes(kind)

/**
 * Drops the virtual IPs of a saved service and the node ranges of a saved network, because they may
 * have been reassigned since. An object that still exists keeps its current addresses, and the
 * leader allocates the rest.
 */
function withCurrentAddresses(saved: NewObject, catalog: CatalogReader): NewObject {
  if (saved.kind === 'network') {
    const { NodeRanges: _saved, ...network } = typedBody('network', saved)
    return { ...saved, body: toJson(getBody(catalog, 'network', saved.id) ?? network) }
  }
  if (saved.kind !== 'service') return saved
  const service = typedBody('service', saved)
  const { VirtualIPs: savedIps, ...endpoint } = service.Endpoint
  const VirtualIPs = getBody(catalog, 'service', saved.id)?.Endpoint.VirtualIPs
  if (savedIps === undefined && VirtualIPs === undefined) return saved
  const body = { ...service, Endpoint: { ...endpoint, ...(VirtualIPs && { VirtualIPs }) } }
  return { ...saved, claims: serviceClaims(body), body: toJson(body) }
}

function removalsOf(kind: string, catalog: CatalogReader, saved: readonly NewObject[]): Change[] {
  const savedIds = new Set(saved.filter((object) => object.kind === kind).map(({ id }) => id))
  const surplus = catalog.list(kind).filter(({ id }) => !savedIds.has(id))
  return surplus.map(({ id }) => deleteChange(kind, id, null))
}

const update = (object: NewObject): Change => ({ kind: 'update', object, ifVersion: null })

/** Drops the claims that the saved object lacks, in case two objects have since swapped names. */
function releaseClaims({ kind, id, claims, body }: StoredObject, saved: NewObject): Change {
  const retainedClaims = claims.filter((claim) => saved.claims.includes(claim))
  return update({ kind, id, claims: retainedClaims, body })
}

function isSame(existing: StoredObject, saved: NewObject): boolean {
  if (existing.kind !== 'service') return jsonEqual(existing.body, saved.body)
  const current = typedBody('service', existing)
  const restored = typedBody('service', saved)
  const fields = ['Spec', 'Endpoint', 'Inactive'] as const
  return fields.every((field) => jsonEqual(current[field], restored[field]))
}

/** Gives a service a new spec version. Tasks are compared by it, so it must not go backwards. */
function withNewVersion(object: NewObject, catalog: CatalogReader, nowMs: number): NewObject {
  if (object.kind !== 'service') return object
  const {
    UpdateStatus: _a,
    Amendment: _b,
    Stable: _c,
    HeldRoutes: _held,
    Deploy: _deploy,
    ...service
  } = servingBodyOf(object)
  const job = jobStatusOf(service, getBody(catalog, 'service', object.id), nowMs)
  const SpecVersion = { Index: catalog.index + 1 }
  const body = { ...service, ...job, SpecVersion }
  return { ...object, claims: serviceClaims(body), body: toJson(body) }
}

/**
 * Returns the stable version of a saved service. A restore does not promote a canary that was on
 * trial: its spec becomes the previous spec.
 */
function servingBodyOf(object: NewObject): Service {
  const service = serviceView({ ...object, version: 0, createdAtMs: 0, updatedAtMs: 0 })
  const serving = servingOf(service)
  return serving === service ? service.body : { ...serving.body, PreviousSpec: service.body.Spec }
}

/**
 * Returns the job status for a restored service. A job that still exists keeps its current runs, so
 * that a restore repeats none of them. A schedule continues from now: a backup job must not run at
 * once, before the operator has restored its data.
 */
function jobStatusOf(
  saved: Service,
  existing: Service | undefined,
  nowMs: number,
): Pick<Service, 'JobStatus'> {
  const status = existing?.JobStatus ?? saved.JobStatus
  return status
    ? { JobStatus: withNextExecution(status, scheduleOf(saved.Spec.Labels), nowMs) }
    : {}
}

/** Returns the body of the cluster or of a node with its saved settings. Other kinds are kept. */
function restoreSettings(existing: StoredObject, saved: NewObject, isSameCluster: boolean): Json {
  if (saved.kind === 'cluster') {
    // The CA and the gossip keys are not restored, because the current members depend on them.
    const current = typedBody('cluster', existing)
    const restored = typedBody('cluster', saved)
    const { JoinSecrets } = isSameCluster ? restored.Secrets : current.Secrets
    // Autolock keeps its current setting and key.
    const { EncryptionConfig = {} } = current.Spec
    const Spec = { ...restored.Spec, EncryptionConfig }
    return toJson({ ...current, Spec, Secrets: { ...current.Secrets, JoinSecrets } })
  }
  if (saved.kind !== 'node' || !isSameCluster) return existing.body
  // The role is not restored, because a file must never change the Raft membership.
  const current = typedBody('node', existing)
  const restored = typedBody('node', saved)
  return toJson({ ...current, Spec: { ...restored.Spec, Role: current.Spec.Role } })
}

function nameOfNode(object: NewObject): string {
  const { Spec, Description } = typedBody('node', object)
  return Spec.Name || Description.Hostname || object.id
}
