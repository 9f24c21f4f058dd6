import { arch, loadavg, freemem, release, totalmem, uptime } from 'node:os'
import { redactLogLine, redactValue } from '#model/diagnosis/redaction.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import type { ObservedParts } from './node-parts.ts'

/**
 * Most characters of one file of a debug bundle. It keeps all files of a node together below the
 * limit of a response between nodes.
 */
const maxFileLength = 1024 * 1024

/** Returns this node's files of a debug bundle, by name, without secrets. */
export async function collectNodeFiles(
  parts: ObservedParts,
  metrics: string,
): Promise<Record<string, string>> {
  const { node, view, readEngine } = parts
  const engine = await readEngine?.('/info').catch(() => null)
  const logs = parts.logs()

  const versions = {
    meshd: parts.version,
    node: process.version,
    kernel: release(),
    architecture: arch(),
    ingressEngine: view().observed.nodes.get(node.self)?.ingressEngine,
    engine: engine && redactValue(pickScalars(engine)),
  }
  const status = {
    role: node.role,
    raft: { ...node.leader(), appliedIndex: view().catalog.index },
    uptimeSeconds: { machine: uptime(), daemon: process.uptime() },
    loadAverage: loadavg(),
    memoryBytes: { total: totalmem(), free: freemem(), daemon: process.memoryUsage.rss() },
    members: redactValue([...view().observed.members.values()]),
  }

  const files = {
    'versions.json': toJson(versions),
    'settings.json': toJson(redactValue(parts.settings)),
    'status.json': toJson(status),
    'routes.json': await formatTable(parts.routes()),
    'networks.json': await formatTable(parts.networks()),
    'metrics.txt': metrics,
    'daemon.log': (await mapInSlices(logs.daemon, (line) => `${redactLogLine(line)}\n`)).join(''),
    'ingress.log': (await mapInSlices(logs.ingress, (line) => `${redactLogLine(line)}\n`)).join(''),
  }

  return Object.fromEntries(
    Object.entries(files).map(([name, text]) =>
      text.length > maxFileLength
        ? [`${name}.truncated`, text.slice(0, maxFileLength)]
        : [name, text],
    ),
  )
}

const toJson = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`

const pickScalars = (fields: object): object =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => typeof value !== 'object'))

/** Formats a table as JSON, with one line for each item of its lists. */
async function formatTable(table: object | null): Promise<string> {
  const lines: string[] = []
  for (const [name, value] of Object.entries(table ?? {}) as [string, unknown][]) {
    const format = (item: unknown): string =>
      JSON.stringify((redactValue({ [name]: item }) as Record<string, unknown>)[name] ?? null)
    const text = Array.isArray(value)
      ? `[\n${(await mapInSlices(value, format)).join(',\n')}\n]`
      : format(value)
    lines.push(`${JSON.stringify(name)}: ${text}`)
  }
  return `{\n${lines.join(',\n')}\n}\n`
}
