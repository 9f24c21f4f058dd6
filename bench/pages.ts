// Writes a run into the marked part of each page that publishes results.
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { formatNumber, formatTarget, isMissed, type Result } from './result.ts'
import type { SavedOutcome, SavedRun } from './saved-run.ts'
import { formatChart } from './traffic/report.ts'

type PublishedRun = Pick<SavedRun, 'commit' | 'node' | 'machine' | 'outcomes'>

/** A result that the manual repeats. */
interface Headline {
  readonly benchmark: string
  /** The start of the result's name. */
  readonly name: string
  /** A part of its unit, if several results have that name. */
  readonly unit?: string
  /** The row, where the manual names that instead of the benchmark. */
  readonly row?: string
  readonly text: string
  /** Its text in the project's README, which shows the figures of both sides. */
  readonly cost?: string
}

const markedPart = /(?<=<!-- results: .*-->\n)[^]*(?=<!-- end of results -->)/

const https = { benchmark: 'edge', name: 'HTTPS/1.1 request, 64 connections, meshd' }
const ofTraffic = (row: string) => ({ benchmark: 'traffic', name: `${row}:`, row })
const ofSites = (row: string) => ({ benchmark: 'sites', name: `${row} at 500 sites`, row })
const ofStack = (step: string) => ({ benchmark: 'stack-cost', name: `${step}, 20 services` })

const headlines: readonly Headline[] = [
  { ...https, unit: 'Traefik', text: 'CPU for an HTTPS request' },
  { ...https, unit: 'HAProxy', text: 'The same' },
  { ...https, name: `${https.name} epoll`, unit: 'io_uring', text: 'The same without io_uring' },
  { benchmark: 'edge', name: 'HTTP/2', unit: 'Traefik', text: 'CPU for an HTTP/2 request' },
  { benchmark: 'overlay', name: 'io_uring: HTTP', text: 'CPU for a request between nodes' },
  { benchmark: 'overlay', name: 'io_uring: bulk', text: 'CPU for bulk data between nodes' },
  {
    ...ofTraffic('visit-login'),
    text: 'CPU for a visit, with compression and a login',
    cost: 'CPU time of a visit under load: HTTPS, a login, a page, nine images',
  },
  {
    ...ofTraffic('warm-50'),
    text: 'CPU at 50 requests a second',
    cost: 'CPU time of a request, at 50 a second, once warmed up',
  },
  { ...ofTraffic('cold-50'), text: 'The same after a start' },
  {
    ...ofTraffic('download-h1'),
    text: 'CPU for a download',
    cost: 'CPU time of a megabyte of a download over HTTP/1.1',
  },
  {
    ...ofSites('quiet'),
    text: 'CPU of a node with 500 quiet sites',
    cost: 'CPU time in a minute, for 500 sites without visitors',
  },
  {
    ...ofSites('memory'),
    text: 'Its memory',
    cost: 'Memory for 500 sites, with Docker but without containers',
  },
  { benchmark: 'idle', name: 'CPU of a manager of three', text: 'CPU of an idle manager of three' },
  { ...ofStack('a first deploy'), text: 'CPU for a first deploy of 20 services' },
  { ...ofStack('a backup in which every volume has changed'), text: 'CPU for their backup' },
  { ...ofStack('a restore of the stack'), text: 'CPU for their restore' },
  { benchmark: 'recover', name: 'cluster recover of 50', text: 'Time to recover 50 sites' },
  { benchmark: 'deploy', name: 'until a visitor', text: 'Time from a changed line to the visitor' },
  { benchmark: 'volume', name: 'stop during a move', text: 'Time that a move stops a database' },
  { benchmark: 'commands', name: 'service ls', text: 'CPU for `service ls`' },
]

/**
 * Writes all results into `bench/README.md`, and the headlines into the manual and the project's README.
 *
 * @param names - All benchmarks that can be published, in the order of their tables.
 * @throws Error if a page has no marked part.
 */
export function writePages(checkout: string, run: PublishedRun, names: readonly string[]): void {
  const parts = {
    'bench/README.md': formatTables(run, names),
    'docs/reference/benchmarks.md': formatHeadlines(run),
    'README.md': formatCosts(run),
  }
  for (const [path, blocks] of Object.entries(parts)) {
    const page = readFileSync(join(checkout, path), 'utf8')
    if (!markedPart.test(page)) throw new Error(`${path} lacks the comments around the results`)
    const part = `\n${blocks.filter((block) => block !== '').join('\n\n')}\n\n`
    writeFileSync(
      join(checkout, path),
      page.replace(markedPart, () => part),
    )
  }
  const formatter = join(productRoot, 'node_modules/.bin/oxfmt')
  execFileSync(formatter, ['--write', ...Object.keys(parts)], { cwd: checkout })
}

const formatOrigin = ({ commit, node, machine }: PublishedRun): string =>
  `Measured at commit \`${commit}\`, with Node ${node}, on a machine with ${machine}.`

function formatTables(run: PublishedRun, names: readonly string[]): string[] {
  const unmeasured = names.filter((name) => (run.outcomes.get(name)?.results.length ?? 0) === 0)
  const labels = unmeasured.map((name) => `\`${name}\`${run.outcomes.has(name) ? ' (failed)' : ''}`)
  return [
    formatOrigin(run),
    labels.length === 0 ? '' : `Not measured: ${labels.join(', ')}.`,
    ...names.flatMap((name) => {
      const outcome = run.outcomes.get(name)
      return outcome === undefined || unmeasured.includes(name) ? [] : formatSection(name, outcome)
    }),
  ]
}

function formatSection(name: string, { results, isWhole, flags }: SavedOutcome): string[] {
  const rows = results.map((result) => [
    result.name,
    `${isMissed(result) ? `**${formatNumber(result.value)}**` : formatNumber(result.value)} ${result.unit}`,
    result.target === undefined ? '' : formatTarget(result.target),
    result.spread ?? '',
  ])
  return [
    `### ${name}`,
    flags.length === 0 ? '' : `With \`${flags.join(' ')}\`.`,
    isWhole ? '' : '**This benchmark failed. Its further rows were not measured.**',
    name === 'traffic' ? formatChart(results) : '',
    formatTable(['Measures', 'Result', 'Target', 'Samples'], rows),
  ]
}

function formatHeadlines(run: PublishedRun): string[] {
  const rows = headlines.map((headline) => {
    const { benchmark, row, text } = headline
    const result = findResult(run, headline)
    // Only a checkout has the goals and targets.
    const ratio = result && `${formatNumber(result.value)} ${result.unit.replace(/ \(goal.*/, '')}`
    const label = row === undefined ? `\`${benchmark}\`` : `\`${row}\` of \`${benchmark}\``
    return [label, text, ratio ?? 'not measured', bothSidesOf(result)?.[0] ?? '']
  })
  return [
    formatOrigin(run),
    formatTable(['Benchmark', 'Measures', 'Result', 'meshd against its peer'], rows),
  ]
}

function formatCosts(run: PublishedRun): string[] {
  const rows = headlines.flatMap((headline) => {
    if (headline.cost === undefined) return []
    const [, ours, theirs, unit] = bothSidesOf(findResult(run, headline)) ?? []
    const figures = [ours, theirs].map((figure) => {
      if (figure === undefined) return 'not measured'
      return unit === 'µs' ? `${(Number(figure) / 1000).toFixed(1)} ms` : `${figure} ${unit}`
    })
    return [[headline.cost, ...figures]]
  })
  const head = ['Cost', 'meshd', 'Traefik, with Swarm for the 500 sites']
  return [`Measured on a machine with ${run.machine}:`, formatTable(head, rows)]
}

const findResult = (
  run: PublishedRun,
  { benchmark, name, unit = '' }: Headline,
): Result | undefined =>
  run.outcomes
    .get(benchmark)
    ?.results.find((result) => result.name.startsWith(name) && result.unit.includes(unit))

/** Finds "2 against 3 ms for each" in a result's spread, and captures both figures and the unit's first word. */
const bothSidesOf = (result: Result | undefined): RegExpExecArray | null =>
  /(?<=^|; )([\d.]+) against ([\d.]+) ([^ ;]+)[^;]*/.exec(result?.spread ?? '')

const formatTable = (head: readonly string[], rows: readonly (readonly string[])[]): string =>
  [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
