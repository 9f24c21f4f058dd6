// The label `mesh.http`, which sends the HTTP calls of other services through the ingress.
import { parseList, type LabelRow } from './label-row.ts'

/** The label that names the HTTP ports of a service's virtual IPs. */
export const httpLabel = 'mesh.http'

const maxPorts = 16

function parsePorts(text: string): number[] | null {
  const ports = parseList(text, /^[1-9]\d{0,4}$/, maxPorts)?.map(Number)
  const distinct = new Set(ports)
  return ports?.length === distinct.size && Math.max(...distinct) <= 65_535 ? ports : null
}

const values = `up to ${maxPorts} different ports separated by commas, such as 80,50051`

/** The definition of `mesh.http`. */
export const httpRow: LabelRow<readonly number[]> = {
  section: 'Services',
  description:
    'Declares that these ports speak HTTP. When other services call them, meshd balances, drains and counts each request instead of each connection.',
  values,
  parse: parsePorts,
  explain(text) {
    const items = text
      .replaceAll(/[/:](?:tcp|grpc|h2c?|http(?:\/?2)?)\b/gi, '')
      .split(/[\s,;"'[\]]+/)
    const nearest = [...new Set(items)].filter((item) => item !== '').join()
    return parsePorts(nearest) && `must be ${values}; did you mean ${nearest}?`
  },
}
