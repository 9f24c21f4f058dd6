// The edits that keep `docker compose up` from starting a retired Traefik.
import type { ComposeProject } from '../../compose/project.ts'
import { positionOf } from '../../compose/schema/shape.ts'
import { formatDiagnostic } from '../../compose/syntax/diagnostics.ts'
import type { CliIo } from '../session/session.ts'
import { loadComposeFiles } from './find-traefik.ts'
import type { TraefikContainer } from './traefik-container.ts'

const profile = 'retired'

/** Returns Traefik's name in its Compose project, or undefined if Compose has not created it. */
export const composeServiceOf = ({ info }: TraefikContainer): string | undefined =>
  info.Config.Labels?.['com.docker.compose.service']

/** Lists the edits, with file and line if the files that Compose has recorded can be read. */
export async function readComposeEdits(io: CliIo, container: TraefikContainer): Promise<string[]> {
  const key = composeServiceOf(container)
  if (key === undefined) return []

  const files = container.info.Config.Labels['com.docker.compose.project.config_files'] ?? '-'
  const loaded =
    files === '-' ? null : await loadComposeFiles(io, files.split(',')).catch(() => null)
  if (loaded !== null) return editsOf(loaded.project, key, container.name)
  return [
    `services.${key}: add \`profiles: [${profile}]\``,
    `every other service: remove ${key} from depends_on, links and volumes_from`,
    `for each link ${key}:NAME, add ${container.name}:NAME to external_links`,
  ]
}

/** Says what takes the place of the removed entries of a field. */
function replacementOf(field: string, entries: readonly string[], container: string): string {
  if (field === 'volumes_from') return ", and mount Traefik's volumes directly"

  // An external link is no dependency, and the container's name now leads to the edge.
  const names = entries.flatMap((entry) => entry.split(':')[1] ?? [])
  const links = names.map((name) => `"${container}:${name}"`).join(', ')
  return links && `, and add \`external_links: [${links}]\``
}

function editsOf({ services }: ComposeProject, key: string, container: string): string[] {
  const edits: string[] = []
  const add = (mapping: object, field: string, message: string): void => {
    edits.push(formatDiagnostic({ ...positionOf(mapping, field), message }, process.cwd()))
  }

  const { [key]: traefik, ...others } = services
  if (traefik !== undefined && traefik.profiles?.join() !== profile) {
    const isAlone = Object.keys(others).length === 0
    const remark = isAlone
      ? '; it is the only service, so `up` then says "no service selected"'
      : ''
    const verb = traefik.profiles ? 'change it to' : 'add'
    add(traefik, 'profiles', `${verb} \`profiles: [${profile}]\`${remark}`)
  }

  // Compose refuses a project in which an active service depends on an inactive service.
  for (const service of Object.values(others)) {
    const { depends_on = {}, links = [], volumes_from = [] } = service
    const lists = { depends_on: Object.keys(depends_on), links, volumes_from }
    for (const [field, entries] of Object.entries(lists)) {
      const found = entries.filter((entry) => entry.split(':')[0] === key)
      if (found.length === 0) continue
      const what = found.length === entries.length ? 'this key' : found.join(' and ')
      const remark = replacementOf(field, found, container)
      add(service, field, `remove ${what}${remark}`)
    }
  }
  return edits
}
