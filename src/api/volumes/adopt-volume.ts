// `POST /mesh/volumes/{reference}/adopt`: the earlier form of `restore` with `From` or `Empty`, without a plan.
import * as z from 'zod'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { listOf } from '#model/diagnosis/report.ts'
import { humanDuration } from '#model/formats/units.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { dataFolder } from '#model/volumes/folders.ts'
import { copiesOf } from '#model/volumes/report.ts'
import { usesByName } from '#model/volumes/users.ts'
import {
  adoptedVolume,
  createVolume,
  updateVolume,
  volumesNamed,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict, notFound } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { findPlace, nameOfNode, onlyHome, selectVolumes } from './lookup.ts'

const requestSchema = z
  .strictObject({ Node: z.string().min(1).optional(), Empty: z.boolean().default(false) })
  .refine(({ Node, Empty }) => Node !== undefined || Empty, 'needs Node or Empty')

/** Makes the copy of `Node` the valid one, or with `Empty` none. No data is removed. */
export const adoptVolume: ApiHandler<'POST /mesh/volumes/{}/adopt'> = async (context, request) => {
  context.requireManager()
  const { node: mesh, random, clock } = context.deps
  const { Node, Empty } = await decodeBody(request, requestSchema, 'request')
  const Warnings = await retryOnContention(context, async (view) => {
    const selection = selectVolumes(view, request.reference)
    const { name } = selection
    // Of several objects, the one without a home is the one that waits for this choice.
    const waiting = selection.homes.filter(({ home }) => home === null)
    const volume = waiting.length === 1 ? waiting[0] : onlyHome(view, selection)
    const isKnown = copiesOf(view, name).length > 0 || usesByName(view.catalog).has(name)
    if (volume === undefined && (selection.node !== null || !isKnown))
      throw notFound('volume', request.reference)
    const home = Node === undefined ? null : findPlace(view, Node, mesh.self)
    if (home !== null) checkNode(view, { name, volume, home, isEmpty: Empty })
    if (!Empty && volume !== undefined && isCurrent(view, volume, home)) return []
    const Setup = Empty ? 'empty' : 'as-is'
    await context.write([
      volume === undefined
        ? createVolume(generateId(random), {
            Name: name,
            Home: home,
            Epoch: 1,
            Services: [],
            Setup,
          })
        : updateVolume(volume, adoptedVolume(volume, home, Setup)),
    ])
    const former = volume?.home ?? null
    const writtenAtMs =
      home && view.observed.volumes.get(home)?.get(name)?.writtenAtMs?.[dataFolder]
    const age = writtenAtMs && `this copy is ${humanDuration(clock.nowMs() - writtenAtMs)} old`
    const left =
      former &&
      former !== home &&
      `the data on ${nameOfNode(view, former)} is no longer used, and was not copied`
    return Empty ? [] : [age, left].flatMap((warning) => warning || [])
  })
  sendJson(request, 200, { Warnings })
}

interface Adoption {
  readonly name: string
  readonly volume: VolumeView | undefined
  readonly home: NodeId
  readonly isEmpty: boolean
}

function checkNode(view: ClusterView, { name, volume, home, isEmpty }: Adoption): void {
  const place = nameOfNode(view, home)
  if (volumesNamed(view.catalog, name).some((it) => it.home === home && it.id !== volume?.id))
    throw conflict(`${place} is already the home of another volume ${name}`)
  if (!isPresent(presenceOf(view.observed, home)))
    throw conflict(`node ${place} is down`, undefined, 'start it, or choose another node')
  if (isEmpty || view.observed.volumes.get(home)?.get(name)?.hasData === true) return
  const others = copiesOf(view, name).flatMap(({ node, record }) =>
    record.hasData ? node.name : [],
  )
  throw conflict(
    `${place} has no data in a volume ${name}`,
    others.length === 0
      ? 'no node reports any; files that were copied by hand are noticed within 30 s'
      : `there is some on ${listOf(others)}`,
    `\`meshctl volume move\` copies data to another node, and --empty starts without it`,
  )
}

/** Whether the node already has the valid copy, so that a new epoch would only restart tasks. */
function isCurrent({ observed }: ClusterView, volume: VolumeView, home: NodeId | null): boolean {
  if (home === null || volume.home !== home || volume.body.Transfer !== undefined) return false
  if (volume.body.ForcedRecovery !== undefined) return false
  const { marker } = observed.volumes.get(home)?.get(volume.name) ?? {}
  return marker?.id === volume.id && marker.epoch === volume.epoch
}
