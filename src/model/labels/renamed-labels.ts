// The labels that have a new name. An old name is refused, because ignoring it could leave a service open.

const newNames: ReadonlyMap<string, string> = new Map([
  [
    'mesh.allow',
    'mesh.callers, which names services; mesh.route.allow takes the addresses of clients',
  ],
  ['mesh.open', 'mesh.ignore-bypass'],
  ['mesh.schedule', 'mesh.job.schedule'],
  ['mesh.schedule.timezone', 'mesh.job.timezone'],
  ['mesh.schedule.concurrency', 'mesh.job.concurrency'],
  ['mesh.schedule.missed', 'mesh.job.missed'],
  ['mesh.edge.share-with', 'mesh.route.share-with'],
  ['mesh.edge.escaped-separators', 'mesh.route.escaped-separators'],
])

/** Whether `label` is the old name of a label. */
export const isRenamedLabel = (label: string): boolean => newNames.has(label)

/** Returns the error message for the old name of a label. */
export const describeRenamed = (label: string): string =>
  `${label}: renamed to ${newNames.get(label)}`

/** Returns the error message for the first old name among `labels`, or null if there is none. */
export function findRenamedLabel(labels: object = {}): string | null {
  const label = Object.keys(labels).find(isRenamedLabel)
  return label === undefined ? null : describeRenamed(label)
}
