// Collects the names that 1.x promises from the running code. As a program, it adds new names to their page.
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import { managerMetrics } from '#api/metrics/metrics.ts'
import { exitCodes } from '#clients/meshctl/session/command-error.ts'
import { labelTable } from '#model/labels/mesh-labels.ts'
import { alertKinds } from '#model/notify/alert.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import type { ApiServer } from '../api-server.ts'
import { listCommands } from './command-table.ts'
import { startSampleCluster } from './sample-cluster.ts'

/** Lists of names by their subject, such as the flags of `meshctl top`. */
export type StableNames = ReadonlyMap<string, readonly string[]>

const pagePath = join(productRoot, 'test/support/interface/stable-names.md')
const listingPattern = /(?<=```text\n)[^`]*/

const experimentalName = /^(?:mesh\.|--)(?:sleep|scale|canary)\b|^meshd_(?:canary|traffic)_/
const experimentalCommand = /^meshctl service (?:promote|preview|wake)$|^meshd dev$/
const isStable = (name: string): boolean => !experimentalName.test(name)

/** The commands whose JSON has stable fields of our own. A word after `=` is a sample argument. */
const jsonCommands = [
  'access',
  'address ls',
  'audit',
  'backup ls',
  'backup ls VOLUME=data',
  'backup password VOLUME=data',
  'backup target ls',
  'cert inspect CERTIFICATE=a.test',
  'cert ls',
  'cluster settings',
  'cluster snapshot ls',
  'config ls',
  'context ls',
  'doctor',
  'image ls',
  'ingress ls',
  'network calls',
  'network ls',
  'node ls',
  'notify ls',
  'route explain URL=https://a.test',
  'route ls',
  'secret ls',
  'service ls',
  'stack ls',
  'tap --no-stream',
  'top',
  'top --nodes',
  'user ls',
  'version',
  'volume ls',
]

/** Returns the stable names that the code has now. */
export async function currentNames(): Promise<StableNames> {
  const names = new Map<string, readonly string[]>()
  for (const { path, flags } of await listCommands()) {
    if (experimentalCommand.test(path)) continue
    names.set(path, path.endsWith(' import') ? [] : flags.filter(isStable))
  }
  names.set('labels', [...labelTable.keys()].filter(isStable))
  names.set('alert kinds', alertKinds)
  names.set(
    'exit codes',
    Object.entries(exitCodes).map(([name, code]) => `${code}=${name}`),
  )

  await using cluster = await startSampleCluster()
  names.set('metrics', (await metricNames(cluster.api)).filter(isStable))
  for (const command of jsonCommands) {
    const { out, err } = await cluster.attempt(`${command.replace(/\w+=/, '')} --format json`)
    assert.ok(out.startsWith('{'), `${command} printed no object: ${err}`)
    const [firstObject = ''] = out.split(/\n(?=\{)/)
    names.set(
      `fields of ${command.replace(/=\S+/, '')}`,
      Object.keys(JSON.parse(firstObject) as object),
    )
  }
  return names
}

/** A scrape omits a metric without samples, so the metrics of absent objects come from their sources. */
async function metricNames(api: ApiServer): Promise<string[]> {
  const scraped = (await api.call('GET', '/metrics')).text.match(/(?<=^# TYPE )\w+/gm) ?? []
  const idleIngress = {
    counts: { ports: [], tasks: [], http: [], httpTasks: [], peers: [] },
    drains: { inProgress: 0, byService: new Map() },
    failovers: 0,
  }
  const defined = [
    ...managerMetrics(api.mesh.view(), Date.now()),
    ...ingressMetrics(idleIngress, api.mesh.view()),
  ]
  return [...new Set([...scraped, ...defined.map(({ name }) => name)])]
}

/** Reads the committed listing, in which a subject's names follow on indented lines. */
export function listedNames(): StableNames {
  const [listing = ''] = listingPattern.exec(readFileSync(pagePath, 'utf8')) ?? []
  const entries = [...listing.matchAll(/^(\S.*)((?:\n .*)*)/gm)]
  return new Map(
    entries.map(([, subject = '', names = '']) => [subject, names.match(/\S+/g) ?? []]),
  )
}

/** Returns the subjects and names of `wanted` that `actual` lacks. */
export const missingNames = (wanted: StableNames, actual: StableNames): string[] =>
  [...wanted].flatMap(([subject, names]) => {
    const present = actual.get(subject)
    if (present === undefined) return [subject]
    return names.filter((name) => !present.includes(name)).map((name) => `${subject}: ${name}`)
  })

/** Adds the current names to the page. It removes no name, so that a lost name goes on failing the test. */
async function extendListing(): Promise<void> {
  const merged = new Map(listedNames())
  for (const [subject, names] of await currentNames()) {
    merged.set(subject, [...new Set([...(merged.get(subject) ?? []), ...names])].sort())
  }

  const lines = [...merged].flatMap(([subject, names]) => {
    const wrapped = names.join(' ').match(/\S.{0,95}(?= |$)/g) ?? []
    return [subject, ...wrapped.map((line) => `    ${line}`)]
  })
  const page = readFileSync(pagePath, 'utf8')
  writeFileSync(pagePath, page.replace(listingPattern, `${lines.join('\n')}\n`))
}

// The runner loads tests with require(), which refuses a module with a top-level await.
if (import.meta.main) void extendListing()
