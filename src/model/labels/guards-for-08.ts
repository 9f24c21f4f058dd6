// Keeps a node of 0.8 from serving a container's `mesh.route` without the guards that it does not know.
import { isTraefikLabel, readTraefikLabels } from '../edge/traefik/labels.ts'
import type { LabelValues } from './label-row.ts'
import { guardLabelsIn } from './route-declarations.ts'

/** A guarded router with an invalid rule. The edge closes all HTTP routes of a container that has it. */
const closingRouter: LabelValues = {
  'traefik.http.routers.needs-meshd-0-9.rule': 'Upgrade()',
  'traefik.http.routers.needs-meshd-0-9.middlewares': 'needs-meshd-0-9@mesh',
}

const without = (labels: LabelValues, isDropped: (label: string) => boolean): LabelValues =>
  Object.fromEntries(Object.entries(labels).filter(([label]) => !isDropped(label)))

/**
 * Returns the labels for a container's record. With a guard, they get the closing router whatever
 * the nodes run now, because a node of 0.8 may join later.
 */
export function withClosingRouter(labels: LabelValues): LabelValues {
  if (guardLabelsIn(labels).length === 0) return labels
  // `traefik.enable=false` would turn the closing router off too.
  const isDisabled = readTraefikLabels({ name: '', labels, ports: [] }).isEnabled === false
  return { ...(isDisabled ? without(labels, isTraefikLabel) : labels), ...closingRouter }
}

/** Returns the labels of a container's record as a node of 0.9 reads them. */
export const withoutClosingRouter = (labels: LabelValues): LabelValues =>
  without(labels, (label) => Object.hasOwn(closingRouter, label))
