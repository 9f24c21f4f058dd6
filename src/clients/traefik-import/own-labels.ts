// The labels on Traefik itself. They often define the middlewares of other stacks, a redirect, or wildcard names.
import { splitReference } from '#model/edge/read/reference.ts'
import { readTraefikLabels } from '#model/edge/read/traefik/labels.ts'
import type { ImportRemarks } from './deployment.ts'

type Labels = Readonly<Record<string, string>>

const objectOf = (label: string): string => label.toLowerCase().split('.').slice(1, 4).join('.')

/**
 * Returns the labels that outlive Traefik: its middlewares, and its HTTP routers on the entry points that
 * the edge gets. A router that led to Traefik's own port answers 404 after its middlewares.
 *
 * @param hasApi - Without its API, Traefik answers 404 for `api@internal` and asks for no login.
 */
export function keepOwnLabels(
  labels: Labels,
  entryPoints: ReadonlyMap<string, string>,
  hasApi: boolean,
  remarks: ImportRemarks,
): Record<string, string> {
  const ports = [{ protocol: 'tcp', targetPort: 80 }]
  const { routers, backends } = readTraefikLabels({ name: 'traefik', labels, ports }).declarations
  const all = Object.entries(labels)
  const retained = all.filter(([label]) => /^traefik\.(?:http|tcp)\.middlewares\./i.test(label))

  for (const { protocol, name, backend, entryPoints: wanted, problem } of routers) {
    const prefix = `${protocol}.routers.${name}`
    const own = all.filter(([label]) => objectOf(label) === prefix.toLowerCase())
    const target = splitReference(backend)
    const isSelf =
      backend === '' ||
      (!['file', 'internal'].includes(target.provider) &&
        backends.some((it) => it.name === target.name))
    const isServed = wanted.length === 0 || wanted.some((one) => entryPoints.has(one))
    if (own.length === 0 || !isServed || (isSelf && protocol !== 'http')) continue
    if (problem !== undefined) {
      remarks.failures.push({
        option: prefix,
        text: `router ${name} in Traefik's own labels is left out: ${problem}`,
      })
      continue
    }

    const dropped =
      backend === 'api@internal' && !hasApi ? /\.(?:service|middlewares)$/i : /\.service$/i
    retained.push(...own.filter(([label]) => !dropped.test(label)))
    retained.push([`traefik.${prefix}.service`, isSelf ? 'api@internal' : backend])
  }
  return Object.fromEntries(retained)
}
