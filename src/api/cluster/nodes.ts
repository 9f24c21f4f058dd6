// Handlers for `/nodes`.
import * as z from 'zod'
import { nodeId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { watchVacancies } from '#model/addresses/report.ts'
import { storeRemovalWarnings } from '#model/backup/store-node.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { diskFaultLabel, diskFaultOf } from '#model/cluster/disk-fault.ts'
import { findNameHolder } from '#model/cluster/node-names.ts'
import { listOf } from '#model/formats/words.ts'
import { diskPressureOf } from '#model/disk/pressure.ts'
import type { Node, NodeSpec } from '#model/docker.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { adviseRestore, fallbacksOf } from '#model/volumes/advice.ts'
import { listCopies } from '#model/volumes/copies.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { clusterValueFilterFor } from '../auth/readers.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { anyCase, decodeLeniently } from '../server/decode.ts'
import {
  matchesChoiceFilter,
  matchesFilter,
  matchesLabelFilter,
  parseFilters,
  type Filters,
} from '../server/filters.ts'
import { findObject, listObjects, type Stored } from '../server/lookup.ts'
import { nodeState, renderNode } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import {
  queryFlag,
  requiredVersion,
  sendJson,
  sendUpdated,
  writeJson,
} from '../server/request-context.ts'
import { failedPrecondition } from '../server/swarm-errors.ts'
import { nodeNameOf, rejectManagerRemoval, updateNodeSpec } from './node-role.ts'
import { gossipKeyRotationChanges } from './swarm.ts'

const filterKeys = ['id', 'name', 'label', 'node.label', 'membership', 'role']

/** Validates Docker's `NodeSpec`. */
const nodeSpecSchema: z.ZodType<NodeSpec> = z.strictObject({
  Name: z.string().max(256).exactOptional(),
  Labels: z.record(z.string(), z.string().max(64 * 1024)).exactOptional(),
  Role: anyCase(z.enum(['manager', 'worker'])),
  Availability: anyCase(z.enum(['active', 'pause', 'drain'])),
})

export const listNodes: ApiHandler<'GET /nodes'> = async (context, request) => {
  const filters = parseFilters(request.query, filterKeys)
  const view = await context.linearizableView()
  const { leader } = context.deps.node.leader()
  const show = clusterValueFilterFor(view.catalog, request)
  const nodes = listObjects(view.catalog, 'node')
    .filter((node) => matchesFilters(node, filters))
    .map((node) => show(renderNode(node, view, leader)))
  const isDockerCli = request.req.headers['user-agent']?.startsWith('Docker-Client/') === true
  if (!isDockerCli) return sendJson(request, 200, nodes)
  const labelled = nodes.map((node) => withDiskState(node, view))
  writeJson<object[]>(request, 200, labelled)
}

/**
 * Adds a disk fault or critical disk pressure to the state of a ready node, as in
 * `Ready (disk full)`. It is only for `docker node ls`, which prints `Status.State` and no message.
 * Other clients compare the state, and get it unchanged.
 */
function withDiskState(node: ApiNode, { observed }: ClusterView): object {
  const fault = diskFaultOf(observed, nodeId(node.ID))
  const hasPressure = diskPressureOf(observed, nodeId(node.ID))?.level === 'critical'
  if ((fault === undefined && !hasPressure) || node.Status.State !== 'ready') return node
  const label = fault === undefined ? 'disk pressure' : diskFaultLabel(fault)
  return { ...node, Status: { ...node.Status, State: `ready (${label})` } }
}

function matchesFilters({ id, body }: Stored<Node>, filters: Filters): boolean {
  return (
    matchesFilter(filters, 'id', (prefix) => id.startsWith(prefix)) &&
    matchesFilter(filters, 'name', (prefix) => body.Description.Hostname.startsWith(prefix)) &&
    matchesChoiceFilter(filters, 'role', body.Spec.Role) &&
    matchesChoiceFilter(filters, 'membership', 'accepted') &&
    matchesLabelFilter(filters, 'label', body.Description.Engine.Labels ?? {}) &&
    matchesLabelFilter(filters, 'node.label', body.Spec.Labels ?? {})
  )
}

/**
 * Resolves a node's name or id. As an extension to Docker, `self` means the responding node.
 *
 * @throws ApiError 404 if no node matches, or 400 if several do.
 */
export function findNode(view: ClusterView, reference: string, self: string): Stored<Node> {
  const resolved = reference === 'self' ? self : reference
  return findObject(view.catalog, 'node', resolved, nodeNameOf)
}

export const inspectNode: ApiHandler<'GET /nodes/{}'> = async (context, request) => {
  const view = await context.linearizableView()
  const node = findNode(view, request.reference, context.deps.node.self)
  const show = clusterValueFilterFor(view.catalog, request)
  sendJson(request, 200, show(renderNode(node, view, context.deps.node.leader().leader)))
}

/** `POST /nodes/{id}/update`: changes the role, availability, name or labels. */
export const updateNode: ApiHandler<'POST /nodes/{}/update'> = async (context, request) => {
  context.requireManager()
  const version = requiredVersion(request.query)
  const body = await readJson(request.req)
  const { value: spec, warnings } = decodeLeniently(nodeSpecSchema, body, 'node spec')
  const view = await context.linearizableView()
  const old = findNode(view, request.reference, context.deps.node.self)
  if (spec.Name && spec.Name !== old.body.Spec.Name) rejectTakenName(old.id, spec.Name, view)
  const vacancies = await warnOfVacancies(context, () =>
    updateNodeSpec(context, { ...old, version }, spec),
  )
  sendUpdated(request, [...warnings, ...vacancies])
}

/**
 * Runs `write`, and returns a warning for each floating address that no node can hold afterwards.
 * Docker's clients ignore the warnings of a node, so they are also logged.
 */
async function warnOfVacancies(
  context: ApiContext,
  write: () => Promise<unknown>,
): Promise<string[]> {
  const vacancies = watchVacancies(context.localView())
  await write()
  const warnings = vacancies(context.localView())
  for (const warning of warnings) context.deps.log.warn({}, warning)
  return warnings
}

function rejectTakenName(id: string, name: string, { catalog }: ClusterView): void {
  const node = nodeById(catalog, id)
  const holder = node && findNameHolder(node, name, () => nodesOf(catalog))
  if (holder === undefined) return
  throw conflict(
    `the node cannot be renamed to ${name}`,
    `node ${holder.id} has that name`,
    'choose another name, or remove that node first',
  )
}

/**
 * `DELETE /nodes/{id}`: removes a worker. Without `force`, it must be down, and must not be the
 * home of a volume.
 */
export const removeNode: ApiHandler<'DELETE /nodes/{}'> = async (context, request) => {
  const isForced = queryFlag(request.query, 'force')
  const Warnings = await retryOnContention(context, async (view) => {
    const node = findNode(view, request.reference, context.deps.node.self)
    // As in Swarm, a manager is refused as such, even if it runs.
    if (node.body.Spec.Role === 'manager') rejectManagerRemoval(node, context)
    if (nodeState(node, view) !== 'down' && !isForced) rejectRunningNode(node)
    rejectManagerRemoval(node, context)
    if (!isForced) rejectHomeRemoval(node, view)
    // The removed node knows the gossip key, which is all that 7946/udp requires.
    const changes = [...gossipKeyRotationChanges(view, context), ...keepNameOfHome(node, view)]
    const vacancies = await warnOfVacancies(context, () =>
      context.write([deleteChange('node', node.id, node.version), ...changes]),
    )
    const warnings = storeRemovalWarnings(view.catalog, node.id)
    // Docker's clients ignore the body.
    for (const reason of warnings) {
      context.deps.log.warn({ reason }, 'removed a node that holds backups')
    }
    return [...warnings, ...vacancies]
  })
  sendUpdated(request, Warnings)
}

/** Most volumes that keep the name of a removed home, so that the removal stays a small write. */
const maxNamedVolumes = 100

/** Returns the changes that let the volumes of a removed node go on showing its name. */
function keepNameOfHome(node: Stored<Node>, { catalog }: ClusterView): Change[] {
  const RemovedHome = { ID: node.id, Name: nodeNameOf(node) }
  return volumesOf(catalog)
    .filter(({ home }) => home === node.id)
    .slice(0, maxNamedVolumes)
    .map((volume) => updateVolume(volume, { ...volume.body, RemovedHome }))
}

function rejectRunningNode(node: Stored<Node>): never {
  throw conflict(
    `node ${nodeNameOf(node)} is not down and can't be removed`,
    'it may still run tasks, and would be cut off from the cluster immediately',
    'stop meshd on it first, or use --force',
  ).asInSwarm(failedPrecondition(`node ${node.id} is not down and can't be removed`))
}

/**
 * Refuses to remove a node that is the home of a volume or has its newest copy. The copies on a
 * removed node are no longer listed.
 */
function rejectHomeRemoval(node: Stored<Node>, view: ClusterView): void {
  const volumes = volumesOf(view.catalog).filter((volume) => {
    const copies = listCopies(view, volume)
    const isLive = copies[0]?.Kind === 'live'
    return volume.home === node.id || (!isLive && fallbacksOf(copies)[0]?.NodeID === node.id)
  })
  const [first] = volumes
  if (first === undefined) return
  const names = listOf(volumes.map(({ name }) => name))
  if (first.home !== node.id) {
    const what = `node ${nodeNameOf(node)} has the newest copy of volume ${names}`
    throw conflict(
      what,
      undefined,
      `start it, and run \`meshctl volume inspect ${first.name}\`, or use --force`,
    )
  }
  throw conflict(
    `node ${nodeNameOf(node)} is the home of volume ${names}`,
    'tasks that need this data could not start again',
    `start the node and run \`meshctl volume move\`; if it is lost, ${adviseRestore(view, first)}; or use --force`,
  )
}
