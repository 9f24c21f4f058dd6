// `POST /mesh/volumes/{name}/import`: records on which machine of a Swarm a service had its volume.
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import {
  findOwnVolume,
  createVolume,
  updateVolume,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { selectVolumes } from './lookup.ts'

const text = z.string().min(1).max(256)
const requestSchema = z.strictObject({ Hostname: text, Service: text })

/**
 * Records on which machine of a Swarm a service had this volume. The leader makes that machine the
 * home once it has joined and shows the volume.
 *
 * @throws ApiError 409 if an earlier import recorded another machine, which is the home by now.
 */
export const importVolume: ApiHandler<'POST /mesh/volumes/{}/import'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { Hostname, Service } = await decodeBody(request, requestSchema, 'request')
  const FormerHost = Hostname.toLowerCase()

  await retryOnContention(context, async (view) => {
    const { name, homes } = selectVolumes(view, request.reference)
    const hostOf = ({ home, body }: VolumeView): string | undefined =>
      home === null ? body.FormerHost : nodeById(view.catalog, home)?.hostname.toLowerCase()
    const own = findOwnVolume(homes, Service)
    const same = homes.find((volume) => hostOf(volume) === FormerHost)
    if (own !== undefined && own === same) return
    if (own !== undefined && own.home !== null) {
      throw conflict(
        `volume ${name} already has its home on ${hostOf(own) ?? 'a removed node'}, not on ${Hostname}`,
        undefined,
        `if the data on ${Hostname} is newer, run \`meshctl volume restore ${name} --from ${Hostname}\``,
      )
    }

    const changes: Change[] = []
    if (own !== undefined) {
      const Services = own.body.Services.filter((other) => other !== Service)
      changes.push(
        Services.length === 0
          ? deleteChange('volume', own.id, own.version)
          : updateVolume(own, { ...own.body, Services }),
      )
    }
    const body = { Name: name, Home: null, Epoch: 1, Services: [Service], FormerHost }
    changes.push(
      same === undefined
        ? createVolume(generateId(context.deps.random), body)
        : updateVolume(same, { ...same.body, Services: [...same.body.Services, Service] }),
    )
    await context.write(changes)
  })
  sendJson(request, 200, {})
}
