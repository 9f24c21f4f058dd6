// The results of the traffic benchmark: as lines of a run, and as the chart that is made from those lines.
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import type { TrafficRow } from './traffic-rows.ts'
import type { TrafficSample } from './workloads.ts'

const unitOf = (peer = 'Traefik'): string => `of that of ${peer}`

/** Returns the median of the rounds' ratios, with their spread and the medians of both sides. */
export function compareRounds(
  ours: readonly number[],
  theirs: readonly number[],
  sampleUnit: string,
): Pick<Result, 'value' | 'spread'> {
  const ratios = ratiosOf(ours, theirs)
  const medians = [ours, theirs].map((values) => formatNumber(quantile(values, 0.5)))
  const spread = `${formatSpread(ratios)}; ${medians.join(' against ')} ${sampleUnit}`
  return { value: quantile(ratios, 0.5), spread }
}

/** Compares the rounds of meshd with those of the row's peer. A row with compression also compares sizes. */
export function resultsOf(
  { id, peer, maxRatio, maxValue = Infinity, maxSizeRatio, workload }: TrafficRow,
  ours: readonly TrafficSample[],
  theirs: readonly TrafficSample[],
): Result[] {
  if (peer === 'none') {
    const value = Math.max(...ours.map((sample) => sample.value))
    return [{ name: id, value, unit: workload.unit, target: { atMost: maxValue } }]
  }

  const compare = (field: keyof TrafficSample, fieldUnit: string): Omit<Result, 'name'> => {
    const ourValues = ours.map((sample) => sample[field] ?? Number.NaN)
    const theirValues = theirs.map((sample) => sample[field] ?? Number.NaN)
    return { ...compareRounds(ourValues, theirValues, fieldUnit), unit: unitOf(peer) }
  }

  const cost = {
    name: id,
    ...compare('value', workload.unit),
    ...(maxRatio !== undefined && { target: { atMost: maxRatio } }),
  }
  if (maxSizeRatio === undefined) return [cost]
  return [
    cost,
    { name: `${id}, size`, ...compare('bodyBytes', 'bytes'), target: { atMost: maxSizeRatio } },
  ]
}

interface PrintedResult {
  readonly ratio: string
  /** The ratio as Markdown, which is bold if it misses its target. */
  readonly cell: string
  readonly medians: string
}

function findResult(output: string, name: string): PrintedResult {
  const line = new RegExp(`^ *${name}: ([\\d.]+) ${unitOf()}; (?:.*: (met|MISSED);)?.*; (.+)$`, 'm')
  const [, ratio, verdict, medians = ''] = line.exec(output) ?? []
  if (ratio === undefined) throw new Error(`the run has no result for ${name}; run all rows`)
  return { ratio, cell: verdict === 'MISSED' ? `**${ratio}**` : ratio, medians }
}

/**
 * Turns the output of a run into a chart and a table in Markdown, with the best row first. They have
 * the rows that compare with Traefik.
 *
 * @throws Error if the output lacks a row, so that a lost row cannot be left out.
 */
export function formatChart(rows: readonly TrafficRow[], output: string): string {
  const results = rows
    .filter(({ peer }) => peer === undefined)
    .map((row) => ({ ...row, ...findResult(output, row.id) }))
    .toSorted((a, b) => Number(a.ratio) - Number(b.ratio))
  const axisEnd = Math.max(1.5, ...results.map(({ ratio }) => Math.ceil(Number(ratio) * 2) / 2))

  const tableRows = results.map(({ id, name, cell, maxRatio, maxSizeRatio, medians }) => {
    const size = maxSizeRatio === undefined ? '' : findResult(output, `${id}, size`).cell
    return `| \`${id}\` | ${name} | ${cell} | ${maxRatio ?? ''} | ${medians} | ${size} |`
  })
  return [
    '```mermaid',
    '%%{init: {"xyChart": {"height": 700}}}%%',
    'xychart-beta horizontal',
    '    title "Cost, with Traefik as 1"',
    `    x-axis [${results.map(({ id }) => `"${id}"`).join(', ')}]`,
    `    y-axis "Ratio" 0 --> ${axisEnd}`,
    `    bar [${results.map(({ ratio }) => ratio).join(', ')}]`,
    `    line [${results.map(() => 1).join(', ')}]`,
    '```',
    '',
    '| Row | Measures | Result | Target | meshd against Traefik | Size |',
    '| --- | --- | --- | --- | --- | --- |',
    ...tableRows,
  ].join('\n')
}
