// The results of the traffic benchmark: as ratios to a peer, and as a chart.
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
  { id, name, peer, maxRatio, maxValue = Infinity, maxSizeRatio, workload }: TrafficRow,
  ours: readonly TrafficSample[],
  theirs: readonly TrafficSample[],
): Result[] {
  if (peer === 'none') {
    const value = Math.max(...ours.map((sample) => sample.value))
    return [{ name: `${id}: ${name}`, value, unit: workload.unit, target: { atMost: maxValue } }]
  }

  const compare = (field: keyof TrafficSample, fieldUnit: string): Omit<Result, 'name'> => {
    const ourValues = ours.map((sample) => sample[field] ?? Number.NaN)
    const theirValues = theirs.map((sample) => sample[field] ?? Number.NaN)
    return { ...compareRounds(ourValues, theirValues, fieldUnit), unit: unitOf(peer) }
  }

  const cost = {
    name: `${id}: ${name}`,
    ...compare('value', workload.unit),
    ...(maxRatio !== undefined && { target: { atMost: maxRatio } }),
  }
  if (maxSizeRatio === undefined) return [cost]
  return [
    cost,
    { name: `${id}, size`, ...compare('bodyBytes', 'bytes'), target: { atMost: maxSizeRatio } },
  ]
}

/** Returns a chart in Markdown of the costs that are compared with Traefik's, with the best row first. */
export function formatChart(results: readonly Result[]): string {
  const bars = results
    .filter(({ name, unit }) => unit === unitOf() && !name.endsWith(', size'))
    .toSorted((a, b) => a.value - b.value)
  if (bars.length === 0) return ''

  const axisEnd = Math.max(1.5, ...bars.map(({ value }) => Math.ceil(value * 2) / 2))
  return [
    '```mermaid',
    '%%{init: {"xyChart": {"height": 700}}}%%',
    'xychart-beta horizontal',
    '    title "Cost, with Traefik as 1"',
    `    x-axis [${bars.map(({ name }) => `"${name.split(':')[0]}"`).join(', ')}]`,
    `    y-axis "Ratio" 0 --> ${axisEnd}`,
    `    bar [${bars.map(({ value }) => formatNumber(value)).join(', ')}]`,
    `    line [${bars.map(() => 1).join(', ')}]`,
    '```',
  ].join('\n')
}
