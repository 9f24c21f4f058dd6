// `meshctl route explain`.
import { outsideClient } from '#model/responses/route-explanation.ts'
import { describeExplanation } from '../../api-client/explanation-text.ts'
import { formatTable } from '../output/format.ts'
import { printObjects } from '../output/listing.ts'
import { usageError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

interface ExplainFlags {
  readonly method?: string
  readonly header?: readonly string[]
  readonly client?: string
  readonly format?: string
}

/** The fields that a template may name although an explanation lacks them. */
const optional = ['EntryPoint', 'TLS', 'Certificate', 'Path', 'Route', 'Upstream']

/** `route explain`: prints what the edge does with a request. A refused request is no error. */
export async function explainRoute(
  { client, io }: Session,
  url: string,
  flags: ExplainFlags,
): Promise<void> {
  const request = {
    URL: /^\w+:\/\//.test(url) ? url : `https://${url}`,
    Method: flags.method?.toUpperCase() ?? 'GET',
    Headers: (flags.header ?? []).map(parseField),
    Client: flags.client ?? outsideClient,
  }
  const explanation = await client.call('GET /mesh/routes/explain', { query: { request } })
  if (flags.format !== undefined) return printObjects(io, [explanation], { ...flags, optional })

  const sections = describeExplanation(request, explanation)
  const rows = Object.entries(sections).flatMap(([title, lines]) =>
    lines.map((line, at) => [at === 0 ? `${title}:` : '', line]),
  )
  io.out(formatTable(rows, { gap: 2 }))
}

/** Parses the value of `--header`. The error does not quote it, because it may be a token. */
function parseField(text: string): [name: string, value: string] {
  const at = text.indexOf(':')
  if (at < 1) throw usageError('invalid --header', "write it as --header 'NAME: VALUE'")
  return [text.slice(0, at), text.slice(at + 1).trim()]
}
