// Words the hints about a service's mounts. Each has the whole text to paste.
import { cleanPath } from '../formats/posix-path.ts'
import { namespaceLabel } from '../docker.ts'

type ServiceLabels = Readonly<Record<string, string>>

/** The labels whose value lists mounts by their targets. */
type MountLabel = `mesh.volume.${'cache' | 'shared'}` | `mesh.backup.${'include' | 'exclude'}`

/** Returns a path, or `PATH` unless YAML and a shell read it as plain text. A node may have reported it. */
const plainPath = (path: string): string => (/^[\w./@+-]+$/.test(path) ? cleanPath(path) : 'PATH')

/** Returns a key for the file's `volumes`, such as `db-data`. */
function volumeKeyOf(prefix: string, target: string): string {
  const folder = /(\w[\w.-]*)$/.exec(target)?.[1] ?? 'data'
  return `${prefix}-${folder}`
}

/** Words how to add a mount to a label. The value keeps the targets that the label lists already. */
export function howToLabel(label: MountLabel, target: string, labels: ServiceLabels = {}): string {
  const listed = labels[label]?.split(',').map((it) => it.trim()) ?? []
  const value = [...new Set([...listed, plainPath(target)])].filter(Boolean).join(',')
  return `set \`${label}: ${value}\` in deploy.labels`
}

/** Words the two labels with which several tasks may have a mount of data. */
export function howToAllowReplicas(target: string, labels?: ServiceLabels): string {
  const shared = howToLabel('mesh.volume.shared', target, labels)
  const cache = howToLabel('mesh.volume.cache', target, labels)
  return `if every node has the data, ${shared}; if it may be lost, ${cache}`
}

/**
 * Words how a stack file mounts a volume or a path that exists. A volume needs `name`, because the stack's
 * name is otherwise put before its key.
 */
export function howToMount(source: string, path: string): string {
  const target = plainPath(path)
  const line = (from: string): string => `write \`- ${from}:${target}\` in the service's volumes`
  if (source.startsWith('/')) return line(plainPath(source))

  const name = source.includes('{{') ? `'${source}'` : source
  // The hints for two volumes must not share a key, although both may be mounted at a `/data`.
  const key = ['kept', ...(source.replaceAll(/\{\{.*?\}\}/g, 'each').match(/\w+/g) ?? [])].join('-')
  return `${line(key)}, and \`${key}: {name: ${name}}\` in the file's volumes`
}

/** Words how to give a service a new volume at `path`, or how to say that the files there may be lost. */
export function howToKeep(service: string, labels: ServiceLabels, path: string): string {
  const target = plainPath(path)
  const stack = labels[namespaceLabel]
  const isInStack = stack !== undefined && service.startsWith(`${stack}_`)
  const volume = volumeKeyOf(isInStack ? service.slice(stack.length + 1) : service, target)
  const mount = isInStack
    ? `write \`- ${volume}:${target}\` in the service's volumes, and \`${volume}:\` in the file's volumes`
    : `run \`meshctl service update --mount-add source=${volume},target=${target} ${service}\``
  return `${mount}; if the files may be lost, ${howToLabel('mesh.volume.cache', path, labels)}`
}
