import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import { nodeById, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { adviseRestore } from '#model/volumes/advice.ts'
import { isNodeStarting } from '#model/volumes/copies.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { describeOperation, findRefusing } from '#model/volumes/operations.ts'
import { cancelledError, type MoveStarted } from '#model/volumes/transfer-report.ts'
import {
  failTransfer,
  findImmovable,
  groupOf,
  startTransfer,
  transfersOf,
} from '#model/volumes/transfer-groups.ts'
import { firstIdOf } from '#model/volumes/transfer.ts'
import { updateVolume, volumesNamed, type VolumeView } from '#model/volumes/volume.ts'
import { awaitStartHint } from '#model/remedies.ts'
import { findNode } from '../cluster/nodes.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { nodeState } from '../server/render.ts'
import { sendJson } from '../server/request-context.ts'
import { findPlace, findVolume, nameOfNode } from './lookup.ts'

const requestSchema = z.strictObject({ Node: z.string().min(1) })

/**
 * `POST /mesh/volumes/{reference}/move`. It returns once the move is in the catalog. A move to the
 * volume's own home cancels a move or a restore that is in progress.
 */
export const moveVolume: ApiHandler<'POST /mesh/volumes/{}/move'> = async (context, request) => {
  context.requireManager()
  const { Node } = await decodeBody(request, requestSchema, 'request')
  const { clock, random, node: mesh } = context.deps
  const started = await retryOnContention(context, async (view): Promise<MoveStarted> => {
    const volume = findVolume(view, request.reference)
    const To = findPlace(view, Node, mesh.self)
    const now = formatRfc3339(clock.nowMs())
    const running = volume.body.Transfer
    const group = groupOf(view.catalog, volume)
    const Volumes = group.volumes.map(({ name }) => name)
    if (running?.Source.Kind === 'node' && running.To === To) {
      return { ID: firstIdOf(running), Volumes }
    }
    if (To === volume.home) {
      if (running !== undefined) await context.write(cancelChanges(view, running.Id, now))
      return { ID: '', Volumes }
    }
    for (const member of group.volumes) requireMovable(view, member, To)
    const ID = generateId(random)
    const bodies = startTransfer(group, { Id: ID, To, Cause: 'move', StartedAt: now })
    await context.write(bodies.map(([member, body]) => updateVolume(member, body)))
    return { ID, Volumes }
  })
  sendJson(request, 200, started)
}

const cancelChanges = ({ catalog }: ClusterView, id: string, now: string): Change[] =>
  transfersOf(catalog)
    .flatMap(({ transfer, volumes }) => (transfer.Id === id ? volumes : []))
    .map((volume) => updateVolume(volume, failTransfer(volume.body, cancelledError, now)))

/**
 * Throws 409 unless the volume can move to the node `to` now. Whether the tasks fit the node is
 * left to the leader, which ends the move at once if not.
 */
function requireMovable(view: ClusterView, volume: VolumeView, to: NodeView['id']): void {
  const { name, home } = volume
  const target = nameOfNode(view, to)
  const refuse = (why: string, hint?: string): never => {
    throw conflict(`cannot move volume ${name} to ${target}`, why, hint)
  }
  const isDown = (id: string): boolean =>
    nodeById(view.catalog, id) === undefined || nodeState(findNode(view, id, id), view) === 'down'

  const immovable = findImmovable(view.observed, volume)
  if (immovable !== null) {
    const path = quoteShellWord(name)
    const byBackup = `stop its services, then run meshctl backup run and meshctl volume restore ${path} --node ${target}`
    refuse(immovable, isKeptFolder(name) ? byBackup : undefined)
  }
  const other = findRefusing('move', volume)
  if (other !== undefined && other.kind !== 'setup') {
    const why =
      'transfer' in other
        ? `it is already being copied to ${nameOfNode(view, other.transfer.To)}`
        : `it is ${describeOperation(other)}`
    refuse(why, `wait for that; meshctl volume inspect ${name} shows the progress`)
  }
  if (home === null || other !== undefined) {
    return refuse('no node has its data yet', `see meshctl volume inspect ${name}`)
  }
  if (isDown(home)) {
    if (isNodeStarting(view, home)) {
      refuse(`its home ${nameOfNode(view, home)} is still starting`, awaitStartHint)
    }
    const hint = `start that node again; if it is lost, ${adviseRestore(view, volume)}`
    refuse(`its home ${nameOfNode(view, home)} is down`, hint)
  }

  const node = nodeById(view.catalog, to)
  if (isDown(to)) refuse(`${target} is down`, 'see meshctl node ls')
  if (node?.availability === 'drain') {
    refuse(`${target} is drained`, `meshctl node update --availability active ${target}`)
  }
  if (volumesNamed(view.catalog, name).some((other) => other.home === to)) {
    refuse(`${target} is the home of another volume of that name`, 'choose another node')
  }
}
