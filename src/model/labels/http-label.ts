// The label `mesh.http`, which sends the HTTP calls of other services through the ingress.
import { parseList, type LabelRow } from './label-row.ts'

/** The label that names the HTTP ports of a service's virtual IPs. */
export const httpLabel = 'mesh.http'

/** One item of `mesh.http`. */
export interface InternalPort {
  readonly port: number
  /** How the ingress sends requests to the tasks. A caller may use either version of HTTP. */
  readonly scheme: 'http' | 'h2c'
}

const maxPorts = 16

function parsePorts(text: string): InternalPort[] | null {
  const ports = parseList(text, /^[1-9]\d{0,4}(?:\/h2c)?$/, maxPorts)?.map(
    (item): InternalPort => ({
      port: Number.parseInt(item, 10),
      scheme: item.endsWith('/h2c') ? 'h2c' : 'http',
    }),
  )
  const distinct = new Set(ports?.map(({ port }) => port))
  return ports?.length === distinct.size && Math.max(...distinct) <= 65_535 ? ports : null
}

const values = `up to ${maxPorts} different ports separated by commas, with /h2c for gRPC, such as 80,50051/h2c`

/** The definition of `mesh.http`. */
export const httpRow: LabelRow<readonly InternalPort[]> = {
  section: 'Services',
  description:
    'Calls of other services to these ports pass the ingress, which balances, drains and counts each request.',
  values,
  parse: parsePorts,
  explain(text) {
    const items = text
      .replaceAll(/[/:](?:grpc|h2c?|http\/?2)\b/gi, '/h2c')
      .replaceAll(/[/:](?:tcp|http)\b/gi, '')
      .split(/[\s,;"'[\]]+/)
    const nearest = [...new Set(items)].filter((item) => item !== '').join()
    return parsePorts(nearest) && `must be ${values}; did you mean ${nearest}?`
  },
}
