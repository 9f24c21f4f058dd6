// Says where the data of a stack stays after `stack rm`.
import { anonymousPathLabel, effectiveSpecOf, projectPathLabel } from '#model/anonymous-volumes.ts'
import { listOf } from '#model/formats/words.ts'
import { parseProjectFile } from '#model/project-data.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { escapeLine } from '../output/control-characters.ts'

/** Returns one line for each volume and kept folder of these services. */
export function describeRemainingData(
  services: readonly ApiService[],
  volumes: readonly VolumeReport[],
): string[] {
  const own = volumes.filter(
    ({ Kind, Services }) =>
      Kind !== 'cache' && services.some(({ Spec }) => Services.includes(Spec.Name)),
  )
  const lines = own.map((volume) => {
    const place = `${isKeptFolder(volume.Name) ? '' : 'volume '}${volume.Name} ${whereIs(volume)}`
    const origin = originOf(volume.Name, services)
    return origin === undefined ? `kept ${place}` : `kept ${origin} in ${place}`
  })

  if (own.some(({ Name }) => originOf(Name, services) !== undefined)) {
    lines.push(
      'Compose would start without the data that is kept under another name: see "Going back to docker compose" in the manual.',
    )
  }
  return lines.map(escapeLine)
}

function whereIs({ Kind, Home, RemovedHome, Copies }: VolumeReport): string {
  if (Kind === 'shared') return 'on its shared storage'
  if (RemovedHome !== undefined) return `on the removed node ${RemovedHome}`
  const nodes = Home ? [Home] : [...new Set(Copies.flatMap(({ Node }) => Node || []))]
  return nodes.length > 0 ? `on ${listOf(nodes)}` : '(no node reports it)'
}

/** Returns what the Compose file calls a volume or a file that meshd has named. */
function originOf(name: string, services: readonly ApiService[]): string | undefined {
  const file = parseProjectFile(name)
  if (file !== null) return `./${file.names.join('/')}`

  for (const service of services) {
    const { Mounts = [] } = effectiveSpecOf(service).TaskTemplate.ContainerSpec
    const labels = Mounts.find(({ Source }) => Source === name)?.VolumeOptions?.Labels ?? {}
    const anonymous = labels[anonymousPathLabel]
    const origin = labels[projectPathLabel] ?? (anonymous && `${service.Spec.Name}:${anonymous}`)
    if (origin) return origin
  }
  return undefined
}
